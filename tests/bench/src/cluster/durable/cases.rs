//! The measurements, and the goal of each.

use clap::ValueEnum;
use ringhold_kernels::checkpoint::ACTOR_BYTES;

use super::load::{Load, Sample};
use super::results::Goal::{AtLeast, AtMost, Unset};
use super::results::{Goal, Results};
use super::systems::System::{self, *};
use super::systems::{Samples, Systems};
use super::{disk, nodes};
use crate::harness::Failure;
use crate::harness::process::allocated_bytes;

/// The cases, in the order in which they run.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Case {
    /// Syncs and bytes for a single deposit
    Cost,
    /// One deposit at a time
    One,
    /// Batches of a `committed` type beside those of a `fast` type
    AskMany,
    /// 64 outstanding deposits
    Many,
    /// Answered batches, with up to 10,240 deposits outstanding
    Batch,
    /// 64 outstanding transfers between accounts from a Zipf distribution
    Transfers,
    /// 1,000 deposits a second, with all accounts and with a tenth as many
    Growth,
    /// The size of the data directory after the preceding cases
    Size,
    /// From a start after SIGKILL to the first answer
    Restart,
    /// The longest of a long series of single deposits, beside the longest bare fdatasync meanwhile
    Steady,
    /// One deposit at a time, alone and beside 1,000 idle clients
    Idle,
    /// One deposit at a time, without and with an idempotency key
    Idempotent,
    /// One deposit at a time, without timers and with a pending timer for each account
    Timers,
    /// One deposit at a time, on two disks
    OneReplicated,
    /// Answered batches, on two disks
    BatchReplicated,
}

impl Case {
    pub fn systems(self) -> &'static [System] {
        match self {
            Case::Cost | Case::Many | Case::Batch | Case::Transfers => &[Ringhold, Redis, Postgres],
            Case::One => &[Ringhold, Redis, Postgres, RingholdFast, Fdatasync],
            Case::AskMany | Case::Idempotent => &[Ringhold, RingholdFast],
            Case::Growth => &[Ringhold, RingholdTenth, Redis, RedisTenth],
            Case::Size | Case::Restart => &[Ringhold, Redis],
            Case::Steady | Case::Idle | Case::Timers => &[Ringhold],
            Case::OneReplicated | Case::BatchReplicated => &[RingholdReplicated, RedisReplicated, PostgresReplicated],
        }
    }

    pub fn measure(self, systems: &mut Systems, results: &mut Results) -> Result<(), Failure> {
        let callers = systems.plan.callers;
        let load = match self {
            Case::Cost | Case::One | Case::OneReplicated => Load::Deposits(1),
            Case::Many => Load::Deposits(callers),
            Case::AskMany | Case::Batch | Case::BatchReplicated => Load::Batches,
            Case::Transfers => Load::Transfers(callers),
            Case::Growth => Load::Paced(callers),
            Case::Size => return size(systems, results),
            Case::Restart => return restart(systems, results),
            Case::Steady => return steady(systems, results),
            Case::Idle => return idle(systems, results),
            Case::Idempotent => return idempotent(systems, results),
            Case::Timers => return timers(systems, results),
        };
        let samples = systems.take_turns(self.systems(), load)?;
        let rows: Vec<(&str, &Sample)> = samples.iter().map(|(system, sample)| (system.name(), sample)).collect();
        results.samples(&rows);
        self.compare(&samples, results);
        Ok(())
    }

    /// Compares the samples of a case in which systems take turns with its goals.
    fn compare(self, samples: &Samples, results: &mut Results) {
        let ours = &samples[&self.systems()[0]];
        let p50 = |system: System| samples.get(&system).map(Sample::p50_ms);
        let mut latency =
            |peer: System, goal: Goal| results.compare("p50, ms", ours.p50_ms(), peer.name(), p50(peer), goal);
        let (peer, goal) = match self {
            Case::Cost => return cost(ours, results),
            Case::One => {
                latency(Redis, AtMost(2.0));
                let floor = p50(RingholdFast).zip(p50(Fdatasync)).map(|(ask, sync)| ask + 1.3 * sync);
                return results.compare("p50, ms", ours.p50_ms(), "`fast` + 1.3 × fdatasync", floor, AtMost(1.0));
            }
            Case::OneReplicated => return latency(RedisReplicated, AtMost(1.5)),
            Case::Growth => return latency(RingholdTenth, AtMost(1.2)),
            Case::AskMany => (RingholdFast, AtLeast(0.7)),
            Case::Many => (Redis, AtLeast(1.0)),
            Case::Batch => (Redis, AtLeast(2.0)),
            Case::BatchReplicated => (RedisReplicated, AtLeast(1.5)),
            Case::Transfers => (Redis, Unset),
            Case::Size | Case::Restart | Case::Steady | Case::Idle | Case::Idempotent | Case::Timers => return,
        };
        results.compare("per second", ours.per_second(), peer.name(), samples.get(&peer).map(Sample::per_second), goal);
    }
}

fn cost(ours: &Sample, results: &mut Results) {
    let Some((bytes, syncs)) = ours.bytes_each().zip(ours.syncs_each()) else {
        return results.skipped("syncs and bytes", "the temporary directory's block device does not count both");
    };
    // The counters include the background work of the whole machine, so they are rounded.
    results.compare("syncs", (syncs * 10.0).round() / 10.0, "the goal", Some(1.0), AtMost(1.0));
    results.compare("KiB", (bytes / 1024.0).round(), "the goal", Some(8.0), AtMost(1.0));
}

fn size(systems: &mut Systems, results: &mut Results) -> Result<(), Failure> {
    let live_mb = systems.plan.accounts as f64 * (ACTOR_BYTES + size_of::<i64>()) as f64 / 1e6;
    let mut directory_mb =
        |system: System| systems.get(system)?.directory().map(|path| allocated_bytes(path) as f64 / 1e6);
    let ours = directory_mb(Ringhold).ok_or("the node has no data directory")?;
    results.compare("MB", ours, "a full checkpoint's actor records", Some(live_mb), AtMost(3.0));
    results.compare("MB", ours, Redis.name(), directory_mb(Redis), Unset);
    Ok(())
}

fn restart(systems: &mut Systems, results: &mut Results) -> Result<(), Failure> {
    let ours = systems.ringhold().restart()?.as_secs_f64();
    let theirs = systems.get(Redis).map(|redis| redis.restart()).transpose()?;
    results.compare("seconds", ours, Redis.name(), theirs.map(|time| time.as_secs_f64()), AtMost(1.0));
    Ok(())
}

fn steady(systems: &mut Systems, results: &mut Results) -> Result<(), Failure> {
    let span = systems.plan.steady;
    let (ours, bare) = disk::sync_during(|| systems.ringhold().run(Load::Deposits(1), span))?;
    results.samples(&[(Ringhold.name(), &ours), (Fdatasync.name(), &bare)]);
    results.compare("longest, ms", ours.max_ms(), "longest fdatasync + 50 ms", Some(bare.max_ms() + 50.0), AtMost(1.0));
    Ok(())
}

/// The two halves do not alternate, because a node may keep the records of clients that have left.
fn idle(systems: &mut Systems, results: &mut Results) -> Result<(), Failure> {
    let count = systems.plan.idle_clients;
    let alone = systems.take_turns(&[Ringhold], Load::Deposits(1))?;
    let clients = nodes::connect_idle(systems.ringhold().cluster().ok_or("Ringhold has no cluster")?, count)?;
    let beside = systems.take_turns(&[Ringhold], Load::Deposits(1))?;
    drop(clients);
    let (alone, beside) = (&alone[&Ringhold], &beside[&Ringhold]);
    results.samples(&[("alone", alone), ("beside idle clients", beside)]);
    results.compare("p50, ms", beside.p50_ms(), "no idle clients", Some(alone.p50_ms()), Unset);
    Ok(())
}

fn idempotent(systems: &mut Systems, results: &mut Results) -> Result<(), Failure> {
    for &system in Case::Idempotent.systems() {
        let (mut without, mut with) = (Sample::default(), Sample::default());
        // In this order, a steady drift of the machine's speed affects both alike.
        for has_key in [false, true, true, false] {
            let (load, all) =
                if has_key { (Load::KeyedDeposits(1), &mut with) } else { (Load::Deposits(1), &mut without) };
            systems.take_turns(&[system], load)?.into_values().for_each(|sample| all.merge(sample));
        }
        results.samples(&[(system.name(), &without), ("the same with keys", &with)]);
        results.compare("p50, ms", with.p50_ms(), system.name(), Some(without.p50_ms()), AtMost(1.1));
    }
    Ok(())
}

/// The timers stay, so this is the last case on its node.
fn timers(systems: &mut Systems, results: &mut Results) -> Result<(), Failure> {
    let accounts = systems.plan.accounts;
    let without = systems.take_turns(&[Ringhold], Load::Deposits(1))?;
    nodes::set_timers(systems.ringhold().cluster().ok_or("Ringhold has no cluster")?, accounts)?;
    let with = systems.take_turns(&[Ringhold], Load::Deposits(1))?;
    let (without, with) = (&without[&Ringhold], &with[&Ringhold]);
    results.samples(&[("no timers", without), ("a timer for each account", with)]);
    results.compare("p50, ms", with.p50_ms(), "no timers", Some(without.p50_ms()), AtMost(1.2));
    Ok(())
}
