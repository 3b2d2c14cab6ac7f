//! The systems under test. Each is started when a case first needs it, and later cases reuse it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use super::Plan;
use super::disk::{self, SyncedFile};
use super::load::{Load, Sample};
use super::nodes::Nodes;
use super::postgres::Postgres;
use super::redis::Redis;
use super::results::Results;
use crate::harness::{Cluster, Failure};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum System {
    Ringhold,
    RingholdFast,
    RingholdTenth,
    RingholdReplicated,
    Redis,
    RedisTenth,
    RedisReplicated,
    Postgres,
    PostgresReplicated,
    Fdatasync,
}

/// A running system with its accounts, each of which starts with one cent.
pub trait Bank {
    /// Applies a load for about `span`. At least one request is made.
    fn run(&mut self, load: Load, span: Duration) -> Result<Sample, Failure>;

    /// Checks the balances against the requests that were answered.
    fn verify(&mut self) -> Result<(), Failure>;

    /// Kills the server with SIGKILL, and returns the time from its next start to its first answer.
    fn restart(&mut self) -> Result<Duration, Failure> {
        Err("cannot restart this system".into())
    }

    fn version(&self) -> Option<&str> {
        None
    }

    fn directory(&self) -> Option<&Path> {
        None
    }

    fn cluster(&self) -> Option<&Cluster> {
        None
    }
}

/// The outcome of starting a system.
pub enum Started {
    Running(Box<dyn Bank>),
    /// A peer is not installed, or is too old. This is the reason.
    Skipped(String),
}

pub type Samples = BTreeMap<System, Sample>;

pub struct Systems {
    pub plan: Plan,
    running: BTreeMap<System, Box<dyn Bank>>,
    attempted: BTreeSet<System>,
}

impl System {
    pub fn name(self) -> &'static str {
        match self {
            System::Ringhold => "Ringhold",
            System::RingholdFast => "Ringhold, `fast`",
            System::RingholdTenth => "Ringhold, a tenth of the accounts",
            System::RingholdReplicated => "Ringhold, replicated",
            System::Redis => "Redis",
            System::RedisTenth => "Redis, a tenth of the accounts",
            System::RedisReplicated => "Redis, replicated",
            System::Postgres => "PostgreSQL",
            System::PostgresReplicated => "PostgreSQL, replicated",
            System::Fdatasync => "bare fdatasync",
        }
    }

    fn start(self, plan: Plan) -> Result<Started, Failure> {
        let accounts = plan.accounts;
        match self {
            System::Ringhold => Nodes::start(accounts, 1, true),
            System::RingholdFast => Nodes::start(accounts, 1, false),
            System::RingholdTenth => Nodes::start(accounts / 10, 1, true),
            System::RingholdReplicated => Nodes::start(accounts, 2, true),
            System::Redis => Redis::start(accounts, false),
            System::RedisTenth => Redis::start(accounts / 10, false),
            System::RedisReplicated => Redis::start(accounts, true),
            System::Postgres => Postgres::start(plan, false),
            System::PostgresReplicated => Postgres::start(plan, true),
            System::Fdatasync => Ok(Started::Running(Box::new(SyncedFile::create()?))),
        }
    }
}

impl Systems {
    pub fn new(plan: Plan) -> Systems {
        Systems { plan, running: BTreeMap::new(), attempted: BTreeSet::new() }
    }

    /// Starts those of the systems that no earlier case has needed.
    pub fn start(&mut self, systems: &[System], results: &mut Results) -> Result<(), Failure> {
        for &system in systems {
            if !self.attempted.insert(system) {
                continue;
            }
            match system.start(self.plan)? {
                Started::Running(bank) => {
                    if let Some(version) = bank.version() {
                        results.version(system.name(), version);
                    }
                    self.running.insert(system, bank);
                }
                Started::Skipped(why) => results.skipped(system.name(), &why),
            }
        }
        Ok(())
    }

    /// Stops the systems that are no longer needed.
    pub fn retain(&mut self, is_needed: impl Fn(System) -> bool) {
        self.running.retain(|system, _| is_needed(*system));
    }

    /// Returns a system, unless it was skipped.
    pub fn get(&mut self, system: System) -> Option<&mut (dyn Bank + 'static)> {
        self.running.get_mut(&system).map(|bank| &mut **bank)
    }

    pub fn ringhold(&mut self) -> &mut (dyn Bank + 'static) {
        self.get(System::Ringhold).expect("Ringhold is never skipped")
    }

    /// Applies a load to each of the systems in turn, for several rounds.
    pub fn take_turns(&mut self, systems: &[System], load: Load) -> Result<Samples, Failure> {
        let (plan, mut samples) = (self.plan, Samples::new());
        for _ in 0..plan.rounds {
            for &system in systems {
                let Some(bank) = self.get(system) else { continue };
                if !plan.quick {
                    // Unsynced writes of the previous turn would otherwise count for this one.
                    disk::sync_file_system()?;
                }
                let before = disk::counters();
                let mut sample = bank.run(load, plan.turn)?;
                let after = disk::counters();
                sample.bytes = after.bytes.saturating_sub(before.bytes);
                sample.syncs = after.syncs.saturating_sub(before.syncs);
                samples.entry(system).or_default().merge(sample);
            }
        }
        Ok(samples)
    }

    pub fn verify(&mut self, systems: &[System]) -> Result<(), Failure> {
        for &system in systems {
            if let Some(bank) = self.get(system) {
                bank.verify().map_err(|error| format!("cannot verify the balances of {}: {error}", system.name()))?;
            }
        }
        Ok(())
    }
}
