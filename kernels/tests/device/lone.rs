//! Messages that arrive one at a time, for existing actors. A ring kernel runs them from a worker's own queue, without
//! a step: see `lone.cuh` and `queue.cuh`. All guarantees hold on that path too.

use ringhold_actor::asker::read_answer;
use ringhold_kernels::link::Reading;

use super::*;

/// Sends numbered notes to one other peer, or counts the notes from one peer. An order that is to be repeated is sent
/// first, so it is ahead of the notes in the queue.
#[ringhold::actor]
pub mod peer {
    use super::{bulky, listener, row};

    pub struct State {
        pub sent: u64,
        pub heard: u64,
        pub out_of_order: u64,
        pub ticks: u64,
    }

    /// The kind of message that is sent between two notes.
    pub enum Between {
        OtherType,
        Long,
        Wide,
        Forwarded,
    }

    pub enum Message {
        Note {
            number: u64,
        },
        Burst {
            to: u64,
            count: u32,
            again: u32,
        },
        Mix {
            to: u64,
            between: Between,
            again: u32,
        },
        /// Sends a note `after` times. Then sends `count` notes and a tick, and faults.
        Fail {
            to: u64,
            count: u32,
            after: u32,
        },
        /// Sends a note, stops the other peer, and sends `count` notes to its successor.
        Replace {
            to: u64,
            count: u32,
        },
        Stop,
        Spin,
        TickIn {
            us: u64,
        },
        Tick,
        Read,
    }

    pub enum Reply {
        Heard { heard: u64, out_of_order: u64, ticks: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Note { number } => {
                if number != state.heard {
                    state.out_of_order += 1;
                }
                state.heard += 1;
            }
            Message::Burst { to, count, again } => {
                if again > 0 {
                    ctx.send(ctx.id(), Message::Burst { to, count, again: again - 1 });
                }
                for _note in 0..count {
                    ctx.send(id(to), Message::Note { number: state.sent });
                    state.sent += 1;
                }
            }
            Message::Mix { to, between, again } => {
                if again > 0 {
                    ctx.send(ctx.id(), Message::Mix { to, between, again: again - 1 });
                }
                ctx.send(id(to), Message::Note { number: state.sent });
                state.sent += 1;
                match between {
                    Between::OtherType => ctx.send(listener::id(to), listener::Message::Read),
                    Between::Long => ctx.send(bulky::id(to), bulky::Message::Add { words: [state.sent; 12] }),
                    Between::Wide => ctx.send(row::id(to), row::Message::Add { amount: state.sent }),
                    Between::Forwarded => {
                        ctx.forward(id(to), Message::Note { number: state.sent });
                        state.sent += 1;
                    }
                }
                ctx.send(id(to), Message::Note { number: state.sent });
                state.sent += 1;
            }
            Message::Fail { to, count, after } => {
                if after > 0 {
                    ctx.send(ctx.id(), Message::Fail { to, count, after: after - 1 });
                    ctx.send(id(to), Message::Note { number: state.sent });
                    state.sent += 1;
                } else {
                    ctx.send(ctx.id(), Message::Tick);
                    for _note in 0..count {
                        ctx.send(id(to), Message::Note { number: state.sent });
                        state.sent += 1;
                    }
                    state.sent /= after as u64;
                }
            }
            Message::Replace { to, count } => {
                ctx.send(id(to), Message::Note { number: state.sent });
                ctx.send(id(to), Message::Stop);
                state.sent = 0;
                for _note in 0..count {
                    ctx.send(id(to), Message::Note { number: state.sent });
                    state.sent += 1;
                }
            }
            Message::Stop => ctx.stop(),
            Message::Spin => ctx.send(ctx.id(), Message::Spin),
            Message::TickIn { us } => ctx.send_after(us, ctx.id(), Message::Tick),
            Message::Tick => state.ticks += 1,
            Message::Read => {}
        }
        ctx.reply(Reply::Heard { heard: state.heard, out_of_order: state.out_of_order, ticks: state.ticks });
    }
}

/// An actor whose messages are too long for the queue. Its digest depends on each word, and on their order.
#[ringhold::actor]
pub mod bulky {
    pub struct State {
        pub digest: u64,
    }

    pub enum Message {
        Add { words: [u64; 12] },
        Read,
    }

    pub enum Reply {
        Digest { digest: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        if let Message::Add { words } = message {
            for i in 0..12 {
                state.digest = state.digest.wrapping_mul(31).wrapping_add(words[i]);
            }
        }
        ctx.reply(Reply::Digest { digest: state.digest });
    }
}

/// Adds to each of its cells, with many threads.
#[ringhold::actor(threads_per_actor = 64)]
pub mod row {
    pub struct State {
        pub cells: [u64; 100],
    }

    pub enum Message {
        Add { amount: u64 },
    }

    pub enum Reply {
        Sum { sum: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Add { amount } = message;
        let mut sum = 0u64;
        for i in ctx.threads(0..100) {
            state.cells[i] += amount;
            sum += state.cells[i];
        }
        ctx.reply(Reply::Sum { sum });
    }
}

use peer::Between;

/// Two existing peers on an idle device. Each other type has an actor with the key `to`.
struct Pair {
    bench: Bench,
    from: ActorId,
    to: u64,
    about: String,
}

/// Runs a test on every engine, with the peers on the same worker and on different workers.
fn each_pair(test: impl Fn(&mut Pair)) {
    for (engine, worker) in ENGINES.into_iter().flat_map(|engine| [(engine, 0), (engine, 1)]) {
        let mut registry = Registry::new();
        registry.register::<peer::Actor>().unwrap();
        registry.register::<listener::Actor>().unwrap();
        registry.register::<bulky::Actor>().unwrap();
        registry.register::<row::Actor>().unwrap();
        let owners = Owners::all_here(2);
        let key_of = |worker, first: u64| (first..).find(|key| owners.of(Key(*key)) == worker).unwrap();
        let (from, to) = (peer::id(key_of(0, 1)), key_of(worker, 100));
        let mut bench = Bench::of(engine, small(2), registry, &owners);
        bench.push(Kind::Tell, from, 0, peer::Message::Read);
        bench.push(Kind::Tell, peer::id(to), 0, peer::Message::Read);
        bench.push(Kind::Tell, listener::id(to), 0, listener::Message::Read);
        bench.push(Kind::Tell, bulky::id(to), 0, bulky::Message::Read);
        bench.push(Kind::Tell, row::id(to), 0, row::Message::Add { amount: 0 });
        bench.run_until_quiet();
        test(&mut Pair { bench, from, to, about: format!("{engine:?}, from worker 0 to {worker}") });
    }
}

impl Pair {
    /// Tells the sender, and runs until the device is idle.
    fn tell(&mut self, message: peer::Message) {
        self.bench.push(Kind::Tell, self.from, 0, message);
        self.bench.run_until_quiet();
    }

    /// Asks a peer, and waits only for the reply.
    fn ask_while_busy(&mut self, id: ActorId, message: peer::Message) -> peer::Reply {
        self.bench.answers.clear();
        self.bench.push(Kind::Ask, id, 77, message);
        wait_until(&mut self.bench, "no reply", |bench| {
            (0..10).for_each(|_| _ = bench.step_one());
            bench.collect();
            !bench.answers.is_empty()
        });
        Plain::from_bytes(&self.bench.last_answer().1).unwrap()
    }

    /// Checks that the receiver has received this many notes, all in order.
    #[track_caller]
    fn has_heard(&mut self, heard: u64) {
        let reply = self.bench.ask(peer::id(self.to), peer::Message::Read);
        assert_eq!(reply, Ok(peer::Reply::Heard { heard, out_of_order: 0, ticks: 0 }), "{}", self.about);
    }

    fn total(&self, count: fn(&Reading) -> u64) -> u64 {
        self.bench.link.read().iter().map(count).sum()
    }
}

#[test]
#[ignore = "slow"]
fn a_fault_takes_back_what_its_handler_has_queued_and_nothing_else() {
    each_pair(|pair| {
        let (to, mut notes) = (pair.to, 0);
        // With 20 notes, some do not fit in the queue.
        for (count, after) in [(1, 0), (1, 2), (20, 0), (20, 2)] {
            pair.tell(peer::Message::Fail { to, count, after });
            notes += u64::from(after);
            pair.has_heard(notes);
        }
        let sender = pair.bench.ask(pair.from, peer::Message::Read);
        assert_eq!(sender, Ok(peer::Reply::Heard { heard: 0, out_of_order: 0, ticks: 0 }), "{}", pair.about);
        assert_eq!((pair.total(|r| r.faults), pair.total(|r| r.sent)), (4, 2 * notes), "{}", pair.about);
    });
}

#[test]
fn more_messages_than_the_queue_holds_keep_their_order() {
    each_pair(|pair| {
        let (to, mut notes) = (pair.to, 0);
        // The counts are near the maximum that run from the queue, near the queue's size, and above a ring's capacity.
        for count in [1, 5, 6, 7, 14, 15, 16, 17, 40] {
            for again in [0, 3] {
                pair.tell(peer::Message::Burst { to, count, again });
                notes += u64::from(count * (again + 1));
            }
            pair.has_heard(notes);
        }
    });
}

/// A message from a ring goes to the front of a queue that is in use, and may have to leave it again.
#[test]
fn messages_that_arrive_meanwhile_do_not_disturb_the_queue() {
    const AGAIN: u32 = 400;
    each_pair(|pair| {
        let (from, to) = (pair.from, pair.to);
        pair.bench.push(Kind::Tell, from, 0, peer::Message::Burst { to, count: 2, again: AGAIN });
        for number in 0..30 {
            // Every third message is traced, and so cannot run from the queue.
            let header = Header::new(Kind::Tell, from, ActorId::default(), peer::Message::SIZE, Hlc(1));
            pair.bench.push_as(if number % 3 == 1 { header.traced(0) } else { header }, peer::Message::Note { number });
            pair.bench.step_one();
        }
        pair.bench.run_until_quiet();
        pair.has_heard(2 * u64::from(AGAIN + 1));
        let sender = pair.bench.ask(from, peer::Message::Read);
        assert_eq!(sender, Ok(peer::Reply::Heard { heard: 30, out_of_order: 0, ticks: 0 }), "{}", pair.about);
    });
}

#[test]
#[ignore = "slow"]
fn a_long_message_between_short_ones_arrives_whole_and_none_is_overtaken() {
    each_pair(|pair| {
        let (to, mut digest) = (pair.to, 0u64);
        let mut add = |word| (0..12).for_each(|_| digest = digest.wrapping_mul(31).wrapping_add(word));
        for round in 0..3 {
            pair.tell(peer::Message::Mix { to, between: Between::Long, again: 3 });
            (0..4).for_each(|run| add(8 * round + 2 * run + 1));
            // From the host too, into a ring that is being watched.
            pair.has_heard(8 * (round + 1));
            pair.bench.push(Kind::Tell, bulky::id(to), 0, bulky::Message::Add { words: [round + 77; 12] });
            add(round + 77);
            pair.bench.run_until_quiet();
        }
        let reply = pair.bench.ask(bulky::id(to), bulky::Message::Read);
        assert_eq!(reply, Ok(bulky::Reply::Digest { digest }), "{}", pair.about);
    });
}

#[test]
fn a_traced_message_between_plain_ones_keeps_its_place() {
    each_pair(|pair| {
        let (from, to) = (pair.from, pair.to);
        for round in 1..=4 {
            for traced in [false, true, false] {
                let header = Header::new(Kind::Tell, from, ActorId::default(), peer::Message::SIZE, Hlc(1));
                let burst = peer::Message::Burst { to, count: 1, again: 1 };
                pair.bench.push_as(if traced { header.traced(0) } else { header }, burst);
                if round % 2 == 0 {
                    pair.bench.run_until_quiet();
                }
            }
            pair.bench.run_until_quiet();
            pair.has_heard(6 * round);
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_forwarded_ask_between_tells_keeps_its_place() {
    each_pair(|pair| {
        for round in 0..3 {
            pair.bench.answers.clear();
            let mix = peer::Message::Mix { to: pair.to, between: Between::Forwarded, again: 1 };
            pair.bench.push(Kind::Ask, pair.from, 5, mix);
            pair.bench.run_until_quiet();
            let answers = pair.bench.answers.iter().filter(|(header, _)| header.is_for_dispatcher());
            let replies: Vec<_> = answers
                .map(|(header, payload)| peer::Reply::from_bytes(read_answer(header, payload).unwrap().1).unwrap())
                .collect();
            assert_eq!(
                replies,
                [peer::Reply::Heard { heard: 6 * round + 2, out_of_order: 0, ticks: 0 }],
                "{}",
                pair.about
            );
            pair.has_heard(6 * (round + 1));
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_queued_message_for_a_wide_actor_is_run_by_the_block() {
    each_pair(|pair| {
        let to = pair.to;
        (0..3).for_each(|_| pair.tell(peer::Message::Mix { to, between: Between::Wide, again: 2 }));
        pair.has_heard(18);
        // The amounts are the first nine odd numbers.
        let reply = pair.bench.ask(row::id(to), row::Message::Add { amount: 0 });
        assert_eq!(reply, Ok(row::Reply::Sum { sum: 100 * 81 }), "{}", pair.about);
    });
}

#[test]
fn an_actor_that_stops_is_forgotten_while_messages_for_it_keep_coming() {
    each_pair(|pair| {
        let (to, actors) = (pair.to, pair.total(|r| r.actors));
        // With 10 notes the peer stops in a batch. Otherwise it stops in the queue.
        for (life, count) in (1..).zip([1, 3, 0, 10, 2]) {
            pair.tell(peer::Message::Replace { to, count });
            pair.has_heard(count.into());
            let counts = (pair.total(|r| r.actors), pair.total(|r| r.stopped), pair.total(|r| r.created));
            assert_eq!(counts, (actors, life, actors + life), "{}", pair.about);
        }
        // The peer stops in a batch, and no successor takes its slot in that batch.
        let header = Header::new(Kind::Tell, peer::id(to), ActorId::default(), peer::Message::SIZE, Hlc(1));
        pair.bench.push_as(header.traced(0), peer::Message::Stop);
        pair.bench.run_until_quiet();
        pair.has_heard(0);
        assert_eq!(pair.total(|r| r.actors), actors, "{}", pair.about);
    });
}

/// For cuts, see the checkpoint tests.
#[test]
fn an_actor_that_sends_to_itself_for_ever_holds_up_no_ask_timer_or_stop() {
    each_pair(|pair| {
        let (from, other) = (pair.from, peer::id(pair.to));
        pair.bench.push(Kind::Tell, from, 0, peer::Message::Spin);
        for id in [from, other] {
            pair.ask_while_busy(id, peer::Message::TickIn { us: 500 });
            let began = Instant::now();
            while pair.ask_while_busy(id, peer::Message::Read)
                != (peer::Reply::Heard { heard: 0, out_of_order: 0, ticks: 1 })
            {
                assert!(began.elapsed() < Duration::from_secs(240), "{}: the timer does not fire", pair.about);
            }
        }
        assert_eq!(stop::stop(&mut pair.bench, from, false), Ok(1), "{}", pair.about);
        pair.bench.run_until_quiet();
    });
}

#[test]
fn counters_are_exact_after_lone_messages() {
    each_pair(|pair| {
        let counts = |pair: &Pair| {
            let types = pair.bench.link.type_counts();
            let (sent, finished, replies) =
                (pair.total(|r| r.sent), pair.total(|r| r.finished), pair.total(|r| r.replies));
            [sent, finished, replies, types[0].handled, types[1].handled, types[2].handled, types[3].handled]
        };
        // With 50, more messages run in a row than fit between two polls.
        for (between, of, again) in
            [(Between::OtherType, 1, 0), (Between::OtherType, 1, 50), (Between::Long, 2, 2), (Between::Wide, 3, 2)]
        {
            let (before, runs) = (counts(pair), u64::from(again) + 1);
            pair.bench.ask(pair.from, peer::Message::Mix { to: pair.to, between, again }).unwrap();
            let mut expected = [4 * runs - 1, 4 * runs, 1, 3 * runs, 0, 0, 0];
            expected[3 + of] = runs;
            let added: Vec<_> = counts(pair).iter().zip(before).map(|(now, before)| now - before).collect();
            assert_eq!(added, expected, "{}: {between:?}, {runs} times", pair.about);
        }
    });
}
