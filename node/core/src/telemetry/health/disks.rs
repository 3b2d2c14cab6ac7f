//! Decides whether replies of `committed` types depend on a single disk, and whether commits are waiting for
//! `min_copies`. The functions are pure.

use ringhold_cluster::state::{Device, NodeNumber, State};

/// Returns a warning for each way in which replies of `committed` types depend on a single disk, for `node` or for all
/// nodes. A single-node cluster has no other disk to use, so it gets no warnings.
pub fn warnings(state: &State, node: Option<NodeNumber>) -> Vec<String> {
    let has_committed = state.has_consumers() || state.nodes.values().any(|member| !member.committed.is_empty());
    if state.nodes.len() < 2 || !has_committed || state.min_copies() > 1 {
        return Vec::new();
    }
    if state.settings.replication_factor < 2 {
        return vec![
            "replies of `committed` types depend on one disk, because replication_factor is 1: raise it and min_copies with \
             `ringhold cluster settings`"
                .into(),
        ];
    }
    let allowed = "replies of `committed` types depend on one disk whenever a device has no replica in sync, because min_copies is 1: \
                   raise it with `ringhold cluster settings`";
    let alone = with_shards(state, node).filter(|device| device.in_sync.len() < 2).map(|device| {
        format!("replies of `committed` types on {} depend on one disk now: no replica is in sync", name(state, device))
    });
    alone.chain((state.settings.min_copies < 2).then(|| allowed.into())).collect()
}

/// Returns a message for each device that has too few in-sync replicas to commit, for `node` or for all nodes.
pub fn waiting(state: &State, node: Option<NodeNumber>) -> Vec<String> {
    let needed = state.min_copies();
    let short = with_shards(state, node).filter(|device| device.in_sync.len() < needed);
    let describe = |device: &Device| {
        let (name, copies) = (name(state, device), device.in_sync.len());
        format!(
            "commits of {name} wait for a replica: min_copies requires {needed} copies in sync, and it has {copies}"
        )
    };
    short.map(describe).collect()
}

fn with_shards(state: &State, node: Option<NodeNumber>) -> impl Iterator<Item = &Device> {
    let counts = state.shard_counts();
    let devices = state.devices.iter().filter(move |(number, _)| counts.get(*number).is_some_and(|shards| *shards > 0));
    devices.map(|(_, device)| device).filter(move |device| node.is_none_or(|node| device.node == node))
}

fn name(state: &State, device: &Device) -> String {
    let node = state.nodes.get(&device.node).map_or("?", |member| member.name.as_str());
    format!("device `{}` of node `{node}`", device.about.name)
}

#[cfg(test)]
mod tests {
    use ringhold_cluster::state::{Command, Member, VERSION, sample};

    use super::*;

    /// Returns a cluster whose nodes read this version of the state. The device of node 1 has all shards, and no
    /// replica.
    fn cluster(nodes: u8, version: u16, committed: &[&str]) -> State {
        let mut state = sample::founded(16);
        for number in 1..=nodes {
            let committed = committed.iter().map(|name| name.to_string()).collect();
            let member = Member { versions: (1, version), committed, ..sample::member(number) };
            state.apply(Command::Admit(sample::admission(member, true))).unwrap();
        }
        state
    }

    fn set_in_sync(state: &mut State, in_sync: bool) {
        let Device { term, changes, .. } = state.devices[&0];
        state.apply(Command::InSync { device: 0, term, changes, node: 2, in_sync }).unwrap();
    }

    #[test]
    fn a_single_node_and_a_cluster_without_committed_types_get_no_warning() {
        for state in [cluster(1, VERSION, &["account"]), cluster(1, 3, &["account"]), cluster(3, 3, &[])] {
            assert!(warnings(&state, None).is_empty() && waiting(&state, None).is_empty());
        }
    }

    #[test]
    fn an_earlier_cluster_is_warned_of_its_settings_and_of_a_device_without_a_replica() {
        let mut state = cluster(2, 3, &["account"]);
        let said = warnings(&state, None);
        assert!(said.len() == 2 && said[0].contains("device `cpu0` of node `n1` depend on one disk now"), "{said:?}");
        assert!(said[1].contains("min_copies is 1") && waiting(&state, None).is_empty());
        assert_eq!(warnings(&state, Some(2)), said[1..], "a node reports only its own devices");
        state.apply(Command::Replicate { device: 0, replicas: vec![2] }).unwrap();
        set_in_sync(&mut state, true);
        assert_eq!(warnings(&state, None), said[1..]);
        state.apply(Command::Set { name: "replication_factor".into(), value: "1".into() }).unwrap();
        assert!(warnings(&state, None)[0].contains("replication_factor is 1"));
    }

    #[test]
    fn commits_are_reported_as_waiting_while_fewer_than_min_copies_are_in_sync() {
        let mut state = cluster(2, VERSION, &["account"]);
        state.apply(Command::Set { name: "min_copies".into(), value: "2".into() }).unwrap();
        state.apply(Command::Replicate { device: 0, replicas: vec![2] }).unwrap();
        assert!(waiting(&state, Some(1))[0].starts_with("commits of device `cpu0` of node `n1` wait"));
        assert!(waiting(&state, Some(2)).is_empty() && warnings(&state, None).is_empty());
        set_in_sync(&mut state, true);
        assert!(waiting(&state, None).is_empty());
    }
}
