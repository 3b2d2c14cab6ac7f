//! A run that exceeds a limit is undone, and memory follows what actors hold.

use std::sync::atomic::Ordering::Relaxed;

use ringhold_actor::tenant::Tenant;

use super::*;

const SOURCE: &str = "
#[ringhold::actor]
pub mod pile {
    pub struct State { pub all: List<u64> }
    pub enum Message { Add { count: u64 }, Keep { count: u64 }, Read, Hoard, Flood, Stop }
    pub enum Reply { Has { count: u64 }, All { all: List<u64> } }
    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Add { count } => for n in 0..count { state.all.push(n); },
            Message::Keep { count } => state.all.truncate(count),
            Message::Read => {
                state.all.push(0);
                return ctx.reply(Reply::All { all: state.all });
            }
            Message::Hoard => {
                let mut copies: List<List<u64>> = List::new();
                state.all.push(0);
                for _ in 0..1_000_000 { copies.push(state.all); }
            }
            Message::Flood => for _ in 0..1_000_000 { ctx.emit(Reply::All { all: state.all }); },
            Message::Stop => ctx.stop(),
        }
        ctx.reply(Reply::Has { count: state.all.len() as u64 });
    }
}";

fn add(shop: &mut Shop, key: u64, count: u64) -> Result<u64, Reason> {
    let reply = shop.ask_json(key, &json!({"Add": {"count": count}}));
    reply.map(|reply| reply["Has"]["count"].as_u64().unwrap())
}

#[test]
fn each_limit_is_a_fault_that_changes_nothing() {
    const MOST: u64 = ((16 << 20) - 16) / 8;
    let mut shop = start(SOURCE);
    assert_eq!(add(&mut shop, 1, MOST + 1), Err(Reason::FaultTooLarge));
    assert_eq!(add(&mut shop, 1, MOST - 2), Ok(MOST - 2));
    assert_eq!(
        [1, 1, 1, 0].map(|count| add(&mut shop, 1, count)),
        [Ok(MOST - 1), Ok(MOST), Err(Reason::FaultTooLarge), Ok(MOST)]
    );

    assert_eq!(add(&mut shop, 2, 124_997), Ok(124_997));
    assert_eq!(shop.ask_json(2, &json!("Read")).unwrap()["All"]["all"].as_array().unwrap().len(), 124_998);
    for message in ["Read", "Hoard"] {
        assert_eq!(shop.ask_json(2, &json!(message)).unwrap_err(), Reason::FaultTooLarge, "{message}");
        assert_eq!(add(&mut shop, 2, 0), Ok(124_998), "{message}");
    }
}

#[test]
fn the_output_of_one_message_counts_with_its_size() {
    let mut shop = start(SOURCE);
    add(&mut shop, 1, 300).unwrap();
    assert_eq!(shop.ask_json(1, &json!("Flood")), Err(Reason::FaultAssertion));
}

#[test]
fn an_open_actor_cannot_outgrow_its_quota() {
    let mut shop = start(SOURCE);
    shop.tenant = Tenant(1);
    shop.device.segment.limit_tenant(shop.tenant, u64::MAX, 1 << 20);
    let has = (1..).take_while(|round| add(&mut shop, 1, 500) == Ok(round * 500)).count() as u64 * 500;
    assert!((110_000..=(1 << 20) / 8).contains(&has), "{has}");
    assert_eq!((add(&mut shop, 1, 20_000), add(&mut shop, 1, 0)), (Err(Reason::OverQuota), Ok(has)));
    shop.ask_json(1, &json!("Stop")).unwrap();
    assert_eq!(shop.device.segment.tenants().of[1].has(), [0, 0]);
}

#[test]
fn growth_beyond_the_spare_memory_is_refused_and_shrinking_is_not() {
    let mut shop = start(SOURCE);
    assert_eq!(add(&mut shop, 1, 200), Ok(200));
    shop.device.segment.node().spare_bytes.store(0, Relaxed);
    assert_eq!(add(&mut shop, 1, 100_000), Err(Reason::OutOfMemory));
    assert!(shop.ask_json(1, &json!({"Keep": {"count": 190}})).is_ok());
    assert_eq!(add(&mut shop, 1, 0), Ok(190));
}

#[test]
fn a_large_actor_is_packed_again_when_it_is_idle() {
    let mut shop = start(SOURCE);
    for count in [100_000, 0] {
        add(&mut shop, 1, count).unwrap();
    }
    let open = shop.memory().1;
    for _ in 0..3 {
        shop.cut();
    }
    let packed = shop.memory().1;
    assert!(open > packed + 1_000_000, "{open}, {packed}");
    assert_eq!(add(&mut shop, 1, 1), Ok(100_001));
}
