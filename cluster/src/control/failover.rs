//! Pure logic that chooses where the devices of a failed node restart.
//!
//! Each device restarts on a node that is in sync with it and holds a lease, so no committed data is lost. That node must have
//! all actor types of the failed one, because the leader does not know which of them the device uses. Among the candidates, a
//! node with a device of the same kind is preferred, then the node with the fewest devices. A device without a candidate stays
//! where it is: its shards are unavailable until its node returns, or an operator declares the node permanently lost.

use std::collections::{BTreeMap, BTreeSet};

use crate::state::{Device, DeviceNumber, NodeNumber, State};

/// Returns a live node for each device that can restart elsewhere. With `loses`, every device restarts, if necessary on
/// a node with an incomplete replica or none, or with fewer actor types.
pub fn choose(
    state: &State,
    node: NodeNumber,
    live: &BTreeSet<NodeNumber>,
    loses: bool,
) -> BTreeMap<DeviceNumber, NodeNumber> {
    let mut counts: BTreeMap<NodeNumber, usize> =
        live.iter().map(|live| (*live, state.devices_of(*live).count())).collect();
    let mut chosen = BTreeMap::new();
    for (number, device) in state.devices_of(node) {
        let failed = &state.nodes[&node];
        let able = live.iter().filter(|other| **other != node && (loses || device.in_sync.contains(other)));
        let able = able.filter_map(|other| Some((*other, state.nodes.get(other)?)));
        let able = able.filter(|(_, member)| member.cannot_go_on_from(failed).is_none());
        let able = able.filter(|(_, member)| loses || !member.lacks_a_type_of(failed));
        let best = able.min_by_key(|(other, member)| {
            let has_less =
                (!device.in_sync.contains(other), !device.replicas.contains(other), member.lacks_a_type_of(failed));
            (has_less, member.draining, !has_one_like(state, *other, device), counts[other], *other)
        });
        if let Some((best, _)) = best {
            *counts.entry(best).or_default() += 1;
            chosen.insert(number, best);
        }
    }
    chosen
}

/// Returns whether the node has a device of the same kind.
fn has_one_like(state: &State, node: NodeNumber, device: &Device) -> bool {
    state.devices_of(node).any(|(_, other)| other.about.kind == device.about.kind)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Admission, Command, sample};

    /// Returns a cluster of nodes with devices of these kinds.
    fn cluster(nodes: &[&[&str]]) -> State {
        let mut state = sample::founded(16);
        for (number, kinds) in (1..).zip(nodes) {
            let devices =
                kinds.iter().enumerate().map(|(place, kind)| sample::device(&format!("{kind}{place}"), kind)).collect();
            let admission = Admission { devices, ..sample::admission(sample::member(number), true) };
            state.apply(Command::Admit(admission)).unwrap();
        }
        state
    }

    /// Makes these nodes in-sync replicas of a device.
    fn replicate(state: &mut State, device: DeviceNumber, replicas: &[NodeNumber]) {
        state.apply(Command::Replicate { device, replicas: replicas.into() }).unwrap();
        for node in replicas {
            let Device { term, changes, .. } = state.devices[&device];
            state.apply(Command::InSync { device, term, changes, node: *node, in_sync: true }).unwrap();
        }
    }

    #[test]
    fn a_device_begins_where_everything_of_it_is_and_on_its_own_kind_first() {
        let mut state = cluster(&[&["cuda", "cpu", "cpu"], &["cpu"], &["cuda", "cpu", "cpu"], &["cpu", "cpu"]]);
        let live = BTreeSet::from([2, 3, 4]);
        assert_eq!(choose(&state, 1, &live, false), BTreeMap::new(), "no other node has anything");
        replicate(&mut state, 0, &[2, 3]);
        replicate(&mut state, 1, &[2, 3, 4]);
        assert_eq!(choose(&state, 1, &live, false), BTreeMap::from([(0, 3), (1, 2)]));
        replicate(&mut state, 2, &[2, 4]);
        assert_eq!(
            choose(&state, 1, &live, false),
            BTreeMap::from([(0, 3), (1, 2), (2, 2)]),
            "two are as many as there are on 4"
        );
        assert_eq!(choose(&state, 1, &BTreeSet::from([4]), false), BTreeMap::from([(1, 4), (2, 4)]));
        state.apply(Command::Drain { node: 2, draining: true }).unwrap();
        assert_eq!(choose(&state, 1, &live, false), BTreeMap::from([(0, 3), (1, 4), (2, 4)]));
        assert_eq!(
            choose(&state, 1, &BTreeSet::from([2]), false),
            BTreeMap::from([(0, 2), (1, 2), (2, 2)]),
            "rather that than nowhere"
        );
        let all = |live: &[NodeNumber]| choose(&state, 1, &live.iter().copied().collect(), true);
        assert_eq!(all(&[3]), BTreeMap::from([(0, 3), (1, 3), (2, 3)]), "what no other node has is lost");
        assert_eq!(all(&[2, 3, 4]), choose(&state, 1, &live, false), "where it need not be, it is not");
    }

    #[test]
    fn a_device_fails_over_only_to_a_node_with_all_its_actor_types() {
        let mut state = cluster(&[&["cpu"], &["cpu"], &["cpu", "cpu"]]);
        for (node, name) in [(1, "ledger"), (3, "ledger"), (3, "other")] {
            state.nodes.get_mut(&node).unwrap().types.insert(name.into(), 5);
        }
        replicate(&mut state, 0, &[2, 3]);
        let chosen = |live: &[NodeNumber], loses| choose(&state, 1, &live.iter().copied().collect(), loses);
        assert_eq!(chosen(&[2, 3], false), BTreeMap::from([(0, 3)]), "although it has more devices");
        assert_eq!(chosen(&[2], false), BTreeMap::new(), "the device waits for its node");
        assert_eq!(chosen(&[2, 3], true), BTreeMap::from([(0, 3)]));
        assert_eq!(chosen(&[2], true), BTreeMap::from([(0, 2)]), "its node will not return");

        state.apply(Command::Replicate { device: 0, replicas: vec![2] }).unwrap();
        state.devices.get_mut(&0).unwrap().in_sync.remove(&2);
        let chosen = choose(&state, 1, &BTreeSet::from([2, 3]), true);
        assert_eq!(chosen, BTreeMap::from([(0, 2)]), "a replica that is behind is better than none");
    }
}
