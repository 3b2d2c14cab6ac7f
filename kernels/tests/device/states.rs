//! Large states: their limit, reading them in pieces, and the askers that wait in them.

use ringhold_actor::message::Inspected;
use ringhold_actor::registry::STATE_BYTES_MAX;

use super::*;

#[ringhold::actor]
pub mod too_large {
    pub struct State {
        pub items: [(u64, u64); 1_048_576],
        pub more: u64,
    }

    pub enum Message {
        Read,
    }

    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

#[test]
fn a_state_above_the_limit_is_not_registered() {
    assert_eq!(too_large::State::SIZE, STATE_BYTES_MAX + 8);
    assert_eq!(
        Registry::new().register::<too_large::Actor>().err().unwrap().to_string(),
        "the state of actor type `too_large` takes 16777224 bytes, and the limit is 16777216 (16 MiB), because an actor is checkpointed \
         and moved as a whole: make its arrays shorter, or divide it among several actors"
    );
}

/// Has more seats than a ring kernel's thread can keep track of.
#[ringhold::actor]
pub mod lobby {
    pub struct State {
        pub tickets: [u32; 300],
        pub seats: [Asker; 300],
    }

    pub enum Message {
        Wait { seat: u32 },
        Mark { seat: u32, ticket: u32 },
        Evict { seat: u32, by: u32 },
    }

    pub enum Reply {
        Done,
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Wait { seat } => state.seats[seat] = ctx.asker(),
            Message::Mark { seat, ticket } => state.tickets[seat] = ticket,
            Message::Evict { seat, by } => {
                state.seats[seat].take();
                state.tickets[seat] /= by;
            }
        }
        ctx.reply(Reply::Done);
    }
}

fn lobbies() -> impl Iterator<Item = Bench> {
    [Engine::Cpu, Engine::Emulated(32)].into_iter().map(|engine| {
        let mut registry = Registry::new();
        registry.register::<lobby::Actor>().unwrap();
        Bench::of(engine, small(1), registry, &Owners::all_here(1))
    })
}

#[test]
#[ignore = "slow"]
fn an_asker_that_is_dropped_from_a_large_state_is_told_so_unless_a_fault_undoes_it() {
    for mut bench in lobbies() {
        let id = lobby::id(1u64);
        let mut told_after = |message| {
            bench.push(Kind::Ask, id, 5, message);
            bench.run_until_quiet();
            while bench.collect() > 0 {}
            bench.answers.iter().filter(|(header, _)| header.is_for_dispatcher()).count()
        };
        assert_eq!(told_after(lobby::Message::Wait { seat: 299 }), 0);
        assert_eq!(told_after(lobby::Message::Evict { seat: 299, by: 0 }), 0);
        assert_eq!(told_after(lobby::Message::Evict { seat: 298, by: 1 }), 0);
        assert_eq!(told_after(lobby::Message::Evict { seat: 299, by: 1 }), 1);
    }
}

#[test]
#[ignore = "slow"]
fn the_pieces_of_a_state_show_the_named_actor_as_it_was_at_the_first_piece() {
    for mut bench in lobbies() {
        let ticket_at = |bench: &mut Bench, key: u64, seat: u32| {
            let header = Header::new(Kind::Inspect, lobby::id(key), ActorId::default(), 4, Hlc(0));
            bench.link.push(&header, &(4 * seat).to_le_bytes()).unwrap();
            bench.run_until_quiet();
            while bench.collect() > 0 {}
            u32::from_bytes(Inspected::split(&bench.last_answer().1).unwrap().1).unwrap_or(u32::MAX)
        };
        for key in [1u64, 2] {
            bench.ask(lobby::id(key), lobby::Message::Mark { seat: 200, ticket: key as u32 }).unwrap();
        }
        let pieces = [(1, 0), (1, 200), (2, 200)].map(|(key, seat)| ticket_at(&mut bench, key, seat));
        assert_eq!(pieces, [0, 1, 2]);
        bench.ask(lobby::id(2u64), lobby::Message::Mark { seat: 200, ticket: 9 }).unwrap();
        assert_eq!(ticket_at(&mut bench, 1, Inspected::NO_BYTES / 4), u32::MAX, "this leaves the copy alone");
        assert_eq!([200, 0, 200].map(|seat| ticket_at(&mut bench, 2, seat)), [2, 0, 9]);
    }
}
