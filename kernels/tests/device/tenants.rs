//! Each tenant has its own actors, up to its quota.

use ringhold_actor::tenant::{TENANTS_MAX, Tenant};
use ringhold_kernels::link::TypeFigures;

use super::*;

const ENGINES: [Engine; 2] = [Engine::Cpu, Engine::Emulated(32)];

pub fn of(tenant: u8, id: ActorId) -> ActorId {
    ActorId::new(id.type_id.of_tenant(Tenant(tenant)), id.key)
}

fn heard(bench: &mut Bench, tenant: u8, listener: u64) -> u64 {
    let reply = bench.ask(of(tenant, listener::id(listener)), listener::Message::Read).unwrap();
    let listener::Reply::Heard { heard, out_of_order } = reply;
    assert_eq!(out_of_order, 0);
    heard
}

/// Returns how many actors a tenant has, after the device has reported it twice.
fn has(bench: &mut Bench, tenant: u8) -> u64 {
    let passes = |bench: &Bench| bench.segment.kernel().passes.load(Acquire);
    let before = passes(bench);
    if bench.running_kernel() {
        wait_until(bench, "the device carries its counts", |bench| passes(bench) > before + 2);
    }
    bench.segment.tenants().of[usize::from(tenant)].has()[0]
}

#[test]
fn actors_reach_those_of_their_own_tenant() {
    for engine in ENGINES {
        let mut bench = Bench::new(engine, small(2));
        (1..3).for_each(|tenant| bench.segment.limit_tenant(Tenant(tenant), u64::MAX, u64::MAX));
        for tenant in 0..3 {
            let rounds = 10 + u32::from(tenant);
            bench.push(Kind::Tell, of(tenant, talker::id(1u64)), 0, talker::Message::Talk { rounds, listeners: 3 });
            // The actor sends to itself, both by its own id and with a delay.
            bench.push(
                Kind::Tell,
                of(tenant, odd::id(5u64)),
                0,
                odd::Message::SetIn { us: 1, value: i64::from(rounds) },
            );
        }
        bench.run_until_quiet();
        for tenant in 0..3 {
            assert_eq!(heard(&mut bench, tenant, 2), 10 + u64::from(tenant), "{engine:?}");
            let odd::Reply::Value { value, .. } = bench.ask(of(tenant, odd::id(5u64)), odd::Message::Read).unwrap();
            assert_eq!(value, 10 + i64::from(tenant), "{engine:?}");
        }
        assert_eq!(
            [0, 1, 2].map(|tenant| has(&mut bench, tenant)),
            [0, 5, 5],
            "{engine:?}: the default one is not counted"
        );

        // A shared type is the exception: all tenants use the same actors.
        bench.segment.share_types(&[listener::id(0).type_id]);
        bench.relaunch();
        bench.push(Kind::Tell, of(2, talker::id(2u64)), 0, talker::Message::Talk { rounds: 7, listeners: 3 });
        bench.run_until_quiet();
        assert_eq!(heard(&mut bench, 0, 2), 7, "{engine:?}: the host that ended took the others along");
    }
}

#[test]
fn each_tenant_has_its_own_counts_for_each_type() {
    for engine in ENGINES {
        let mut bench = Bench::new(engine, small(2));
        let tenants = [0, 1, TENANTS_MAX as u8 - 1];
        tenants[1..].iter().rev().for_each(|tenant| bench.segment.limit_tenant(Tenant(*tenant), u64::MAX, u64::MAX));
        // A ring kernel runs these in batches, and the asks one by one.
        for (tenant, actors) in tenants.into_iter().zip([10u64, 20, 30]) {
            (0..actors).for_each(|key| bench.push(Kind::Tell, of(tenant, odd::id(key)), 0, odd::Message::Silent));
        }
        bench.run_until_quiet();
        for tenant in tenants.repeat(4) {
            bench.ask(of(tenant, odd::id(3u64)), odd::Message::Read).unwrap();
        }
        assert!(bench.ask(of(1, odd::id(3u64)), odd::Message::Divide { by: 0 }).is_err());
        bench.ask(of(tenants[2], odd::id(3u64)), odd::Message::Stop).unwrap();
        heard(&mut bench, 1, 0);
        bench.run_until_quiet();
        has(&mut bench, 1);

        let used = |types: Vec<TypeFigures>| {
            let mut used: Vec<_> = types.iter().map(|of| [of.actors, of.handled, of.faults]).collect();
            used.retain(|counts| *counts != [0; 3]);
            used.sort_unstable();
            used
        };
        let counts = |bench: &Bench| [1, 2, tenants[2]].map(|tenant| used(bench.link.tenant_counts(Tenant(tenant))));
        assert_eq!(counts(&bench), [vec![[1, 1, 0], [20, 25, 1]], vec![], vec![[29, 35, 0]]], "{engine:?}");
        assert_eq!(used(bench.link.type_counts()), [[1, 1, 0], [59, 74, 1]], "{engine:?}");
        bench.relaunch();
        assert!(counts(&bench).iter().all(Vec::is_empty), "{engine:?}: a new host starts from zero");
    }
}

#[test]
fn a_tenant_has_as_many_actors_as_it_may() {
    for engine in ENGINES {
        let mut bench = Bench::new(engine, small(1));
        bench.segment.limit_tenant(Tenant(1), 5, u64::MAX);
        bench.segment.limit_tenant(Tenant(2), u64::MAX, 1);
        has(&mut bench, 1);
        for key in 0..8u64 {
            for tenant in 0..3 {
                bench.push(Kind::Tell, of(tenant, odd::id(key)), 0, odd::Message::Set { value: 3 });
            }
        }
        bench.run_until_quiet();
        assert_eq!([1, 2].map(|tenant| has(&mut bench, tenant)), [5, 0], "{engine:?}");
        let letters: Vec<_> =
            bench.answers.drain(..).map(|(letter, _)| (letter.to().type_id, letter.reason())).collect();
        let refused = |tenant| {
            let letter = (of(tenant, odd::id(0)).type_id, Some(Reason::OverQuota));
            letters.iter().filter(|other| **other == letter).count()
        };
        assert_eq!((letters.len(), refused(1), refused(2)), (11, 3, 8), "{engine:?}");

        // One actor stops, and another takes its place.
        let there = (0..8u64).find(|key| bench.ask(of(1, odd::id(*key)), odd::Message::Stop).is_ok()).unwrap();
        assert_eq!(has(&mut bench, 1), 4, "{engine:?}");
        let other = (0..8u64).filter(|key| *key != there);
        let values = other.filter(|key| bench.ask(of(1, odd::id(*key)), odd::Message::Read).is_ok()).count();
        assert_eq!((values, has(&mut bench, 1)), (5, 5), "{engine:?}");
    }
}
