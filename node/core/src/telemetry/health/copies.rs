//! Finds the devices of a node whose checkpoints are under-replicated. The functions are pure.

use ringhold_cluster::state::{Device, NodeNumber, State};

/// Returns a message for each local device that owns shards and has too few replicas. Only the device's own node
/// reports this, because a replica's node does not know whether the device makes checkpoints at all.
///
/// The required number of nodes is the setting `replication_factor`, capped at the size of the cluster. A draining node
/// gets no replicas, so it counts only if it runs the device.
pub fn missing(state: &State, own: NodeNumber) -> Vec<String> {
    let counts = state.shard_counts();
    let devices = state.devices_of(own).filter(|(number, _)| counts.get(number).is_some_and(|shards| *shards > 0));
    devices.filter_map(|(_, device)| lacks(state, device)).collect()
}

fn lacks(state: &State, device: &Device) -> Option<String> {
    let able = state.nodes.iter().filter(|(node, member)| !member.draining || **node == device.node).count();
    let wanted = able.min(state.settings.replication_factor as usize);
    let has = device.in_sync.len();
    if has >= wanted {
        return None;
    }
    let name = &device.about.name;
    let node =
        |number: &NodeNumber| state.nodes.get(number).map_or_else(|| number.to_string(), |node| node.name.clone());
    let behind = device.replicas.iter().filter(|replica| !device.in_sync.contains(replica));
    let behind: Vec<String> = behind.map(|replica| format!("`{}`", node(replica))).collect();
    let where_from = match behind.is_empty() {
        true => "no other node has been chosen for a replica yet".into(),
        false => format!("node {} has not caught up yet", behind.join(", ")),
    };
    Some(format!(
        "device `{name}` has its checkpoints on {has} of the {wanted} nodes that should have them: {where_from}"
    ))
}

#[cfg(test)]
mod tests {
    use ringhold_cluster::state::{Admission, Command, Member, sample};

    use super::*;

    /// Returns a cluster of these nodes with one device each. The first device has all shards.
    fn cluster(nodes: &[&str]) -> State {
        let mut state = sample::founded(16);
        for (number, name) in (1..).zip(nodes) {
            let member = Member { name: name.to_string(), ..sample::member(number) };
            let devices = vec![sample::device(&format!("cpu-{name}"), "cpu")];
            let admission = Admission { devices, ..sample::admission(member, true) };
            state.apply(Command::Admit(admission)).unwrap();
        }
        state
    }

    fn in_sync(state: &mut State, node: NodeNumber, in_sync: bool) {
        let Device { term, changes, .. } = state.devices[&0];
        state.apply(Command::InSync { device: 0, term, changes, node, in_sync }).unwrap();
    }

    #[test]
    fn a_node_alone_lacks_nothing() {
        assert!(missing(&cluster(&["a"]), 1).is_empty());
    }

    #[test]
    fn the_devices_node_says_so_until_another_has_everything() {
        let mut state = cluster(&["a", "b", "c"]);
        let nobody = "device `cpu-a` has its checkpoints on 1 of the 2 nodes that should have them: no other node has been chosen for a replica yet";
        assert_eq!(missing(&state, 1), [nobody]);
        state.apply(Command::Replicate { device: 0, replicas: vec![2] }).unwrap();
        let behind = "device `cpu-a` has its checkpoints on 1 of the 2 nodes that should have them: node `b` has not caught up yet";
        assert_eq!(missing(&state, 1), [behind]);
        assert!((2..=3).all(|node| missing(&state, node).is_empty()), "only the device's node reports it");
        in_sync(&mut state, 2, true);
        assert!((1..=3).all(|node| missing(&state, node).is_empty()));
        in_sync(&mut state, 2, false);
        assert_eq!(missing(&state, 1), [behind], "as after a crash");
    }

    #[test]
    fn no_more_copies_are_missed_than_there_are_nodes_for() {
        let mut state = cluster(&["a", "b"]);
        state.apply(Command::Set { name: "replication_factor".into(), value: "3".into() }).unwrap();
        state.apply(Command::Replicate { device: 0, replicas: vec![2] }).unwrap();
        in_sync(&mut state, 2, true);
        assert!(missing(&state, 1).is_empty());
        in_sync(&mut state, 2, false);
        assert_eq!(missing(&state, 1).len(), 1);
        state.apply(Command::Drain { node: 2, draining: true }).unwrap();
        assert!(missing(&state, 1).is_empty(), "a node that drains is not given copies");
    }
}
