//! Which nodes replicate a device's checkpoints: a pure decision.
//!
//! There are as many copies as `replication_factor` demands, including the device's own, if the cluster has enough nodes. A
//! replica stays where it is, because another would have to be copied. It is replaced if its node is draining or has been silent
//! for long, or if it is in the device's own failure domain, provided that there is a better node. It is kept until its
//! replacement has everything.

use std::collections::BTreeSet;

use crate::placement;
use crate::state::{Device, DeviceNumber, NodeNumber, State};

/// Returns the devices whose replicas have to change, and their new replicas. `lost`: nodes that have been silent for long.
pub fn choose(state: &State, lost: &BTreeSet<NodeNumber>) -> Vec<(DeviceNumber, Vec<NodeNumber>)> {
    let devices = state.devices.iter().map(|(number, device)| (*number, device, wanted(state, device, lost)));
    devices
        .filter(|(_, device, wanted)| device.replicas != *wanted)
        .map(|(number, _, wanted)| (number, wanted))
        .collect()
}

fn wanted(state: &State, device: &Device, lost: &BTreeSet<NodeNumber>) -> Vec<NodeNumber> {
    let copies = (state.settings.replication_factor as usize).saturating_sub(1);
    let drains = |node: &NodeNumber| state.nodes.get(node).is_none_or(|member| member.draining);
    let serves = |node: &NodeNumber| !drains(node) && !lost.contains(node);
    let has_all = |node: &NodeNumber| device.in_sync.contains(node);
    // If there are to be fewer replicas, the complete ones stay.
    let (whole, behind): (Vec<_>, Vec<_>) = device.replicas.iter().copied().partition(has_all);
    let before: Vec<NodeNumber> = whole.into_iter().chain(behind).collect();
    let others = placement::replicas(state, device.node, state.nodes.len());
    // Replicas that would be lost together with the device come last. Nothing else in this choice depends on where the replicas
    // are now, so they move once, and then stay.
    let zone = |node: &NodeNumber| state.nodes.get(node).map(|member| member.zone.as_str()).unwrap_or_default();
    let fails_with_it = |node: &NodeNumber| !zone(node).is_empty() && zone(node) == zone(&device.node);
    let serving = before.iter().copied().filter(serves).chain(others.into_iter().filter(serves));
    let (near, apart): (Vec<_>, Vec<_>) = serving.partition(fails_with_it);
    // A lost node may come back, and keeps its place if there is no other node for it.
    let lost = before.iter().copied().filter(|node| !drains(node) && lost.contains(node));
    let mut stay: Vec<NodeNumber> = Vec::new();
    for node in apart.into_iter().chain(near).chain(lost) {
        if stay.len() < copies && !stay.contains(&node) {
            stay.push(node);
        }
    }
    let in_their_order = |node: &NodeNumber| device.replicas.iter().position(|r| r == node).unwrap_or(usize::MAX);
    stay.sort_by_key(in_their_order);
    let mut missing = stay.iter().filter(|node| !has_all(node)).count();
    for node in device.replicas.iter().filter(|node| has_all(node) && state.nodes.contains_key(node)) {
        if missing > 0 && !stay.contains(node) {
            stay.push(*node);
            missing -= 1;
        }
    }
    stay
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::placement::Place;
    use crate::state::{AboutDevice, Admission, Cluster, Command, Member};

    /// Returns a cluster of nodes in these zones, with one device each.
    fn cluster(zones: &[&str]) -> State {
        let mut state = State::default();
        state.apply(Command::Found { cluster: Cluster { id: [7; 16], name: "test".into() }, shards: 16 }).unwrap();
        (1..).zip(zones).for_each(|(number, zone)| join(&mut state, number, zone));
        state
    }

    fn join(state: &mut State, number: u8, zone: &str) {
        let member = Member {
            id: [number; 16],
            incarnation: 1,
            name: format!("n{number}"),
            address: format!("10.0.0.{number}:7000"),
            zone: zone.into(),
            release: "0.1.0".into(),
            versions: (1, 1),
            types: BTreeMap::new(),
            draining: false,
            lease_ms: 400,
            committed: Default::default(),
        };
        let about = AboutDevice {
            name: "cpu".into(),
            kind: "cpu".into(),
            workers: 1,
            memory_bytes: None,
            place: Place::default(),
        };
        let admission = Admission { cluster: [7; 16], number: None, member, devices: vec![about], fresh: true };
        state.apply(Command::Admit(admission)).unwrap();
    }

    fn agree(state: &mut State) {
        agree_without(state, &[]);
    }

    fn agree_without(state: &mut State, lost: &[NodeNumber]) {
        let lost = lost.iter().copied().collect();
        for (device, replicas) in choose(state, &lost) {
            state.apply(Command::Replicate { device, replicas }).unwrap();
        }
        assert_eq!(choose(state, &lost), [], "once it is so, it stays");
    }

    fn enter(state: &mut State, node: NodeNumber) {
        let Device { term, changes, .. } = state.devices[&0];
        state.apply(Command::InSync { device: 0, term, changes, node, in_sync: true }).unwrap();
    }

    fn set(state: &mut State, factor: u32) {
        state.apply(Command::Set { name: "replication_factor".into(), value: factor.to_string() }).unwrap();
    }

    #[test]
    fn each_device_has_a_copy_as_soon_as_there_is_another_node_and_it_stays_there() {
        let mut state = cluster(&[""]);
        assert_eq!(choose(&state, &BTreeSet::new()), []);
        join(&mut state, 2, "");
        assert_eq!(choose(&state, &BTreeSet::new()), [(0, vec![2]), (1, vec![1])]);
        agree(&mut state);
        join(&mut state, 3, "");
        assert_eq!(choose(&state, &BTreeSet::new()), [(2, vec![1])], "the others have theirs");
        agree(&mut state);
        set(&mut state, 3);
        agree(&mut state);
        assert_eq!(state.devices[&0].replicas, [2, 3]);
        enter(&mut state, 3);
        set(&mut state, 2);
        agree(&mut state);
        assert_eq!(state.devices[&0].replicas, [3], "it has everything, and the other does not");
        set(&mut state, 1);
        agree(&mut state);
        assert!(state.devices[&0].replicas.is_empty());
    }

    #[test]
    fn copies_are_in_other_zones_first() {
        let mut state = cluster(&["a", "a", "b"]);
        agree(&mut state);
        let replicas: Vec<_> = state.devices.values().map(|device| device.replicas.clone()).collect();
        assert_eq!(replicas, [[3], [3], [1]]);
    }

    #[test]
    fn a_copy_leaves_its_devices_zone_once_there_is_another_and_then_stays() {
        let mut state = cluster(&["a", "a"]);
        agree(&mut state);
        enter(&mut state, 2);
        assert_eq!(state.devices[&0].replicas, [2], "there is no other zone");
        join(&mut state, 3, "b");
        agree(&mut state);
        assert_eq!(state.devices[&0].replicas, [3, 2], "it keeps the one until the other has everything");
        enter(&mut state, 3);
        agree(&mut state);
        assert_eq!(state.devices[&0].replicas, [3]);
        join(&mut state, 4, "b");
        join(&mut state, 5, "c");
        agree(&mut state);
        assert_eq!(state.devices[&0].replicas, [3], "others are no better");
        agree_without(&mut state, &[3, 4, 5]);
        assert_eq!(state.devices[&0].replicas, [2, 3], "one in its own zone is better than none");
    }

    #[test]
    fn a_draining_node_keeps_its_copy_until_another_has_everything() {
        let mut state = cluster(&["", "", ""]);
        agree(&mut state);
        enter(&mut state, 2);
        state.apply(Command::Drain { node: 2, draining: true }).unwrap();
        agree(&mut state);
        assert_eq!(state.devices[&0].replicas, [3, 2]);
        enter(&mut state, 3);
        agree(&mut state);
        assert_eq!(state.devices[&0].replicas, [3]);
        assert!(state.devices[&0].in_sync.iter().eq(&[1, 3]));
    }

    #[test]
    fn a_removed_nodes_copies_are_made_elsewhere() {
        let mut state = cluster(&["", "", ""]);
        agree(&mut state);
        state.apply(Command::Drain { node: 2, draining: true }).unwrap();
        state.apply(Command::Remove { node: 2 }).unwrap();
        agree(&mut state);
        assert_eq!(state.devices[&0].replicas, [3]);
    }

    #[test]
    fn a_lost_nodes_copies_are_made_elsewhere_where_there_is_another() {
        let mut state = cluster(&["", "", ""]);
        agree(&mut state);
        enter(&mut state, 2);
        agree_without(&mut state, &[2, 3]);
        assert_eq!(state.devices[&0].replicas, [2], "there is no other");
        agree_without(&mut state, &[2]);
        assert_eq!(state.devices[&0].replicas, [3, 2], "it may be back before the other has everything");
        enter(&mut state, 3);
        agree_without(&mut state, &[2]);
        assert_eq!(state.devices[&0].replicas, [3]);
        agree(&mut state);
        assert_eq!(state.devices[&0].replicas, [3], "a replica stays where it is");
        agree_without(&mut state, &[3]);
        assert_eq!(state.devices[&0].replicas, [2, 3]);
        agree(&mut state);
        assert_eq!(state.devices[&0].replicas, [3], "it is back");
    }
}
