//! The setting `rebalance`: whether shards move automatically.
//!
//! Like [tenants](super::tenants), it is stored in the [token map](State::tokens), so that the settings are encoded as
//! in earlier versions.

use std::fmt;

use ringhold_wire::settings::REBALANCE;

use super::tokens::FACT;
use super::{Outcome, Refused, Settings, State, replay};

const KEY: [u8; 2] = [FACT, 0];

/// Whether shards are rebalanced automatically.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Rebalance {
    /// Shards move only when an operator requests it.
    #[default]
    Manual,
    /// The leader also moves shards when that improves the balance.
    Auto,
}

impl Rebalance {
    pub(super) fn parse(value: &str) -> Result<Rebalance, Refused> {
        Settings::check(REBALANCE.name, value)?;
        Ok(if value == "auto" { Rebalance::Auto } else { Rebalance::Manual })
    }
}

impl fmt::Display for Rebalance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Rebalance::Manual => "manual",
            Rebalance::Auto => "auto",
        })
    }
}

impl State {
    /// Returns whether shards move automatically. A cluster that was founded before the setting existed defaults to
    /// manual.
    pub fn rebalance(&self) -> Rebalance {
        match self.tokens.contains_key(&KEY[..]) {
            true => Rebalance::Auto,
            false => Rebalance::Manual,
        }
    }

    pub(super) fn set_rebalance(&mut self, value: &str) -> Result<Outcome, Refused> {
        match Rebalance::parse(value)? {
            Rebalance::Manual => drop(self.tokens.remove(&KEY[..])),
            Rebalance::Auto => drop(self.tokens.insert(KEY.into(), 0)),
        }
        Ok(Outcome::Done)
    }

    /// Enables automatic rebalancing for a new cluster, whose first node has just been admitted and which had no
    /// devices before.
    pub(super) fn begin_rebalance(&mut self) {
        if self.has_reached(replay::REBALANCING) {
            self.tokens.insert(KEY.into(), 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::{Admission, Cluster, Command, Member};
    use super::*;

    const CLUSTER: [u8; 16] = [7; 16];

    fn admission(node: u8, versions: (u16, u16)) -> Command {
        let member = Member {
            id: [node; 16],
            incarnation: 1,
            name: format!("n{node}"),
            address: format!("10.0.0.{node}:7000"),
            zone: String::new(),
            release: "0.1.0".into(),
            versions,
            types: BTreeMap::new(),
            draining: false,
            lease_ms: 400,
            committed: Default::default(),
        };
        Command::Admit(Admission { cluster: CLUSTER, number: None, member, devices: Vec::new(), fresh: true })
    }

    fn founded(versions: (u16, u16)) -> State {
        let mut state = State::default();
        state.apply(Command::Found { cluster: Cluster { id: CLUSTER, name: "test".into() }, shards: 4 }).unwrap();
        state.apply(admission(1, versions)).unwrap();
        state
    }

    fn set(state: &mut State, value: &str) -> Result<Outcome, Refused> {
        state.apply(Command::Set { name: "rebalance".into(), value: value.into() })
    }

    #[test]
    fn a_new_cluster_rebalances_and_one_of_an_earlier_release_does_when_all_nodes_know_how_and_it_is_told_to() {
        let mut new = founded((1, 3));
        assert_eq!(new.rebalance(), Rebalance::Auto);
        set(&mut new, "manual").unwrap();
        new.apply(admission(2, (1, 3))).unwrap();
        assert_eq!(new.rebalance(), Rebalance::Manual, "it stays as it was set");

        let mut old = founded((1, 2));
        old.apply(admission(2, (1, 3))).unwrap();
        assert_eq!(set(&mut old, "auto"), Err(Refused::NoSuchSetting("rebalance".into())));
        assert!(old.tokens.is_empty());
        old.apply(admission(1, (1, 3))).unwrap();
        assert_eq!((old.version(), old.rebalance()), (Some(3), Rebalance::Manual));
        assert!(matches!(set(&mut old, "often"), Err(Refused::BadSetting { .. })));
        set(&mut old, "auto").unwrap();
        assert_eq!(old.rebalance(), Rebalance::Auto);
    }

    #[test]
    fn a_restored_cluster_keeps_the_setting_of_its_backup_and_used_tokens_do_not_expire_it() {
        for value in ["auto", "manual"] {
            let mut state = founded((1, 3));
            set(&mut state, value).unwrap();
            state.apply(Command::UseToken { serial: vec![6], expires_s: 10_000_050, now_s: 10_000_000 }).unwrap();
            state.apply(Command::Revoke { serial: vec![9], expires_s: 90_000_000, now_s: 80_000_000 }).unwrap();
            assert_eq!(state.setting("rebalance").as_deref(), Some(value));
            let restored = state.for_new_cluster(Cluster { id: CLUSTER, name: "new".into() });
            let mut state = State::from_bytes(&restored.to_bytes().unwrap()).unwrap();
            state.next_device = 1;
            state.apply(admission(1, (1, 3))).unwrap();
            assert_eq!(state.rebalance().to_string(), value);
        }
    }
}
