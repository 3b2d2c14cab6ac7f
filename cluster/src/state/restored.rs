//! Founds a cluster from the state of another: either from a backup, or from a cluster that has lost its quorum.

use std::collections::{BTreeMap, BTreeSet};

use super::{Cluster, Command, DeviceNumber, NodeNumber, Outcome, Refused, State};

impl State {
    /// Returns the initial state of a new cluster that takes over this cluster's devices. All devices belong to the new
    /// cluster's first node, as if their nodes had been declared dead. That node has yet to join, and there are no
    /// other members.
    pub fn for_new_cluster(mut self, cluster: Cluster) -> State {
        self.last_node = 0;
        self.forget_tokens();
        self.founded_again(cluster)
    }

    /// Like `for_new_cluster`, but for a cluster that replaces this one after the loss of its quorum. This cluster's
    /// certificates remain valid, so used join tokens stay used and node numbers are not reused. `terms` contains the
    /// newest term that any replica of each device has seen.
    pub fn for_recovered_cluster(mut self, cluster: Cluster, terms: &BTreeMap<DeviceNumber, u64>) -> State {
        for (number, device) in &mut self.devices {
            device.term = device.term.max(terms.get(number).copied().unwrap_or(0));
        }
        self.founded_again(cluster)
    }

    fn founded_again(mut self, cluster: Cluster) -> State {
        self.cluster = Some(cluster);
        let founder = self.next_node();
        self.pass_program_to(founder, self.current_revision());
        (self.nodes, self.given_up) = Default::default();
        self.node_certificates.clear();
        self.backups = Default::default();
        self.forget_unlisted_consumers();
        for (number, device) in &mut self.devices {
            if !device.adopted {
                // There may be a device of the same name.
                device.about.name = format!("{}@{number}", device.about.name);
            }
            device.begin_on(founder);
            (device.replicas, device.in_sync) = (Vec::new(), BTreeSet::from([founder]));
        }
        self.shards.iter_mut().for_each(|shard| shard.term += 1);
        self
    }

    /// Returns the device that owns a shard, if one does.
    pub fn owner_of(&self, shard: usize) -> Option<DeviceNumber> {
        self.shards.get(shard).and_then(|shard| shard.owner)
    }

    /// Returns the number that the next node gets.
    pub fn next_node(&self) -> NodeNumber {
        self.last_node + 1
    }

    pub(super) fn restore(&mut self, restored: State) -> Result<Outcome, Refused> {
        match &self.cluster {
            None => *self = restored,
            Some(founded) if restored.cluster.as_ref().is_some_and(|cluster| cluster.id == founded.id) => {}
            Some(founded) => return Err(Refused::Founded(founded.name.clone())),
        }
        Ok(Outcome::Done)
    }
}

impl From<State> for Command {
    /// Returns the command that founds a cluster with this state.
    fn from(state: State) -> Command {
        Command::Restore(Box::new(state))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Admission, Member, ranges, sample};
    use super::*;
    use crate::state::{Unreadable, VERSION, VERSION_MIN};

    fn admission(cluster: [u8; 16], node: u8, fresh: bool) -> Command {
        let member = Member { versions: (VERSION_MIN, VERSION), ..sample::member(node) };
        Command::Admit(Admission { cluster, number: Some(node.into()), ..sample::admission(member, fresh) })
    }

    #[test]
    fn a_cluster_begins_with_the_devices_of_another_and_its_first_nodes_own_has_nothing() {
        let cluster = |id| Cluster { id: [id; 16], name: "test".into() };
        let mut before = State::default();
        before.apply(Command::Found { cluster: cluster(7), shards: 16 }).unwrap();
        for node in 1..=3 {
            before.apply(admission([7; 16], node, true)).unwrap();
        }
        before.apply(Command::Move { shards: ranges(3..8), from: 0, to: 2, runs: (1, 1), at_s: 1 }).unwrap();
        before.apply(Command::Set { name: "voters_max".into(), value: "3".into() }).unwrap();
        before.apply(Command::UseToken { serial: vec![1], expires_s: 9, now_s: 1 }).unwrap();
        before.apply(Command::Revoke { serial: vec![5], expires_s: 9, now_s: 1 }).unwrap();

        let for_new_cluster = before.clone().for_new_cluster(cluster(8));
        let for_new_cluster = State::from_bytes(&for_new_cluster.to_bytes().unwrap()).unwrap();
        let mut state = State::default();
        state.apply(for_new_cluster.clone().into()).unwrap();
        assert_eq!(state.apply(for_new_cluster.into()), Ok(Outcome::Done), "once more changes nothing");
        assert!(state.apply(before.clone().for_new_cluster(cluster(9)).into()).is_err());
        let admitted = state.apply(admission([8; 16], 1, true)).unwrap();
        assert_eq!(admitted, Outcome::Admitted { node: 1, devices: vec![3] }, "a number that no device had");
        assert_eq!(state.shard_counts(), BTreeMap::from([(0, 11), (1, 0), (2, 5), (3, 0)]));
        assert_eq!(state.adopted_by(1), BTreeMap::from([(0, 2), (1, 2), (2, 2)]));
        assert_eq!(state.devices[&2].about.name, "cpu0@2");
        assert!((0..3).all(|device| state.devices[&device].in_sync == BTreeSet::from([1])));
        let grown = before.shards.iter().zip(&state.shards).all(|(before, now)| now.term == before.term + 1);
        assert!(grown, "what comes from before counts no more");
        assert_eq!((state.settings.voters_max, state.used_tokens.contains_key(&vec![1])), (3, false));
        assert!(state.has_revoked(&[5]), "a certificate that was revoked is not good again");
        assert!(!state.was_removed(2), "others get the numbers that follow");
    }

    #[test]
    fn a_recovered_cluster_gives_no_number_twice_and_keeps_its_certificates_as_they_are() {
        let cluster = |id| Cluster { id: [id; 16], name: "test".into() };
        let mut before = State::default();
        before.apply(Command::Found { cluster: cluster(7), shards: 16 }).unwrap();
        for node in 1..=3 {
            before.apply(admission([7; 16], node, true)).unwrap();
        }
        before.apply(Command::UseToken { serial: vec![1], expires_s: 9, now_s: 1 }).unwrap();

        let recovered = before.for_recovered_cluster(cluster(8), &BTreeMap::from([(1, 5)]));
        assert_eq!(recovered.next_node(), 4);
        let mut state = State::default();
        state.apply(recovered.into()).unwrap();
        assert!(state.used_tokens.contains_key(&vec![1]), "a used token lets no other node in");
        let admitted = state.apply(admission([8; 16], 4, false)).unwrap();
        assert_eq!(admitted, Outcome::Admitted { node: 4, devices: vec![3] });
        assert!((1..=3).all(|node| state.was_removed(node)));
        assert_eq!(state.adopted_by(4), BTreeMap::from([(0, 2), (1, 6), (2, 2)]), "no copy has heard of a newer term");
    }

    #[test]
    fn a_state_of_another_version_is_not_read() {
        let mut bytes = State::default().to_bytes().unwrap();
        assert_eq!(State::from_bytes(&bytes), Ok(State::default()));
        bytes[0] = VERSION as u8 + 1;
        assert_eq!(State::from_bytes(&bytes), Err(Unreadable::OtherVersion(VERSION + 1)));
        assert!(matches!(State::from_bytes(&[1, 0, 9]), Err(Unreadable::Bad(_))));
        assert!(matches!(State::from_bytes(&[1]), Err(Unreadable::Bad(_))));
    }
}
