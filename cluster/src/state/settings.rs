//! Changes of settings, and the settings of a new cluster.

use super::{Outcome, Rebalance, Refused, State, replay};

impl State {
    pub(super) fn set(&mut self, name: &str, value: &str) -> Result<Outcome, Refused> {
        let mut settings = self.settings.clone();
        settings.set(name, value)?;
        if name == "deploy" && !settings.deploy {
            self.end_deployment()?;
        }
        self.settings = settings;
        if name == "min_copies" {
            self.require_copies();
        }
        Ok(Outcome::Done)
    }

    /// Gives a new cluster its settings, when its first node is admitted.
    pub(super) fn begin_settings(&mut self) {
        if self.has_reached(replay::REBALANCING) {
            self.settings.rebalance = Rebalance::Auto;
        }
        if self.has_reached(replay::COPIES) {
            // One failure neither stops commits nor leaves them on a single disk.
            self.settings.replication_factor = 3;
            self.settings.min_copies = 2;
        }
        if self.has_reached(replay::DEPLOYS) {
            self.settings.deploy = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Admission, Cluster, Command, Member, sample};
    use super::*;

    fn admission(node: u8, versions: (u16, u16)) -> Command {
        let member = Member { versions, ..sample::member(node) };
        Command::Admit(Admission { devices: Vec::new(), ..sample::admission(member, true) })
    }

    fn founded(versions: (u16, u16)) -> State {
        let mut state = sample::founded(4);
        state.apply(admission(1, versions)).unwrap();
        state
    }

    fn set(state: &mut State, value: &str) -> Result<Outcome, Refused> {
        state.apply(Command::Set { name: "rebalance".into(), value: value.into() })
    }

    #[test]
    fn a_new_cluster_rebalances_and_one_of_an_earlier_release_does_when_all_nodes_know_how_and_it_is_told_to() {
        let mut new = founded((1, 3));
        assert_eq!(new.settings.rebalance, Rebalance::Auto);
        set(&mut new, "manual").unwrap();
        new.apply(admission(2, (1, 3))).unwrap();
        assert_eq!(new.settings.rebalance, Rebalance::Manual, "it stays as it was set");

        let mut old = founded((1, 2));
        old.apply(admission(2, (1, 3))).unwrap();
        assert_eq!(set(&mut old, "auto"), Err(Refused::NoSuchSetting("rebalance".into())));
        old.apply(admission(1, (1, 3))).unwrap();
        assert_eq!((old.version(), old.settings.rebalance), (Some(3), Rebalance::Manual));
        assert!(matches!(set(&mut old, "often"), Err(Refused::BadSetting { .. })));
        set(&mut old, "auto").unwrap();
        assert_eq!(old.settings.rebalance, Rebalance::Auto);
    }

    #[test]
    fn a_restored_cluster_keeps_the_setting_of_its_backup_and_used_tokens_do_not_expire_it() {
        for value in ["auto", "manual"] {
            let mut state = founded((1, 3));
            set(&mut state, value).unwrap();
            state.apply(Command::UseToken { serial: vec![6], expires_s: 10_000_050, now_s: 10_000_000 }).unwrap();
            state.apply(Command::Revoke { serial: vec![9], expires_s: 90_000_000, now_s: 80_000_000 }).unwrap();
            assert_eq!(state.settings.get("rebalance").as_deref(), Some(value));
            let restored = state.for_new_cluster(Cluster { id: sample::CLUSTER, name: "new".into() });
            let mut state = State::from_bytes(&restored.to_bytes().unwrap()).unwrap();
            state.next_device = 1;
            state.apply(admission(1, (1, 3))).unwrap();
            assert_eq!(state.settings.rebalance.to_string(), value);
        }
    }
}
