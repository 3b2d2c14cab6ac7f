//! Pure logic that chooses the nodes that replicate a device's checkpoints.
//!
//! If the cluster has enough nodes, each device is stored on `replication_factor` of them, including its own. A replica
//! normally stays where it is, because a new one requires a full copy. A replica is replaced if its node is draining or
//! silent, if another node is in a better zone, or if its node holds at least two replicas more than an equally
//! suitable node. The old replica is kept until its replacement is in sync. A draining node is used only while commits
//! would otherwise wait for lost nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::placement;
use crate::state::{Device, DeviceNumber, NodeNumber, State};

/// Returns how long a node must be silent before its replicas are replaced, so that a quick restart causes no copying.
pub(super) fn lost_after(lease: Duration) -> Duration {
    2 * lease + Duration::from_secs(2)
}

/// Returns the devices whose replica sets must change, with the new sets. `lost` contains the nodes that have been
/// silent for too long.
pub fn choose(state: &State, lost: &BTreeSet<NodeNumber>) -> Vec<(DeviceNumber, Vec<NodeNumber>)> {
    let mut load = Load::new();
    let mut choices: Vec<Choice> = state.devices.values().map(|device| Choice::new(state, device, lost)).collect();
    for choice in &mut choices {
        choice.fill(&mut load);
    }
    // Prefer the moves that are already in progress, so that none is abandoned for an equivalent one.
    for only_listed in [true, false] {
        while choices.iter_mut().map(|choice| choice.even_out(&mut load, only_listed)).filter(|moved| *moved).count()
            > 0
        {}
    }
    let wanted = state.devices.iter().zip(choices).map(|((number, device), choice)| (number, device, choice.finish()));
    wanted
        .filter(|(_, device, wanted)| device.replicas != *wanted)
        .map(|(number, _, wanted)| (*number, wanted))
        .collect()
}

/// Returns whether a new replica set drops an in-sync replica in favour of ones whose nodes are all in doubt: silent, but not yet for
/// long enough to be lost. Such a change must wait, because the dropped replica may be the last one that can take the device over.
pub(super) fn is_premature(device: &Device, wanted: &[NodeNumber], is_in_doubt: impl Fn(NodeNumber) -> bool) -> bool {
    let in_sync = device.replicas.iter().copied().filter(|node| device.in_sync.contains(node));
    let (kept, dropped): (Vec<_>, Vec<_>) = in_sync.partition(|node| wanted.contains(node));
    !dropped.is_empty() && !kept.is_empty() && kept.into_iter().all(is_in_doubt)
}

/// The number of replicas planned for each node.
type Load = BTreeMap<NodeNumber, usize>;

fn load_of(load: &Load, node: NodeNumber) -> usize {
    load.get(&node).copied().unwrap_or(0)
}

/// The choice of replicas for one device.
struct Choice<'a> {
    state: &'a State,
    device: &'a Device,
    lost: &'a BTreeSet<NodeNumber>,
    /// The nodes that can hold a replica, with the current replicas first.
    candidates: Vec<NodeNumber>,
    chosen: Vec<NodeNumber>,
}

impl<'a> Choice<'a> {
    fn new(state: &'a State, device: &'a Device, lost: &'a BTreeSet<NodeNumber>) -> Choice<'a> {
        // A lost node may return, so it keeps its replica if no other node can take it.
        let stays = |node: &NodeNumber| state.nodes.get(node).is_some_and(|member| !member.draining);
        let others = placement::replicas(state, device.node, state.nodes.len()).into_iter();
        let others = others.filter(|node| !lost.contains(node) && !device.replicas.contains(node));
        let candidates = device.replicas.iter().copied().filter(stays).chain(others).collect();
        Choice { state, device, lost, candidates, chosen: Vec::new() }
    }

    /// Returns the drawbacks of using `node` as a replica instead of the chosen replica `replaced`. Lower is better.
    fn drawbacks(&self, node: NodeNumber, replaced: Option<NodeNumber>) -> (bool, bool, bool) {
        let zone = |node: NodeNumber| self.state.nodes.get(&node).map_or("", |member| member.zone.as_str());
        let fails_with = |other: NodeNumber| !zone(node).is_empty() && zone(node) == zone(other);
        let mut others = self.chosen.iter().copied().filter(|other| Some(*other) != replaced);
        (self.lost.contains(&node), fails_with(self.device.node), others.any(fails_with))
    }

    /// Ranks a node by how much data it would have to copy. Lower is better.
    fn copying(&self, node: NodeNumber) -> (bool, bool) {
        (!self.device.in_sync.contains(&node), !self.device.replicas.contains(&node))
    }

    fn unchosen(&self) -> impl Iterator<Item = NodeNumber> {
        self.candidates.iter().copied().filter(|node| !self.chosen.contains(node))
    }

    /// Chooses as many replicas as the replication factor demands.
    fn fill(&mut self, load: &mut Load) {
        for _ in 1..self.state.settings.replication_factor {
            let cost = |node: &NodeNumber| {
                let is_new = !self.device.replicas.contains(node);
                (self.drawbacks(*node, None), self.copying(*node), is_new.then(|| load_of(load, *node)))
            };
            let Some(best) = self.unchosen().min_by_key(cost) else { return };
            self.chosen.push(best);
            *load.entry(best).or_default() += 1;
        }
    }

    /// Moves one replica to a node that holds at least two fewer, and returns whether it found such a move. With
    /// `only_listed`, the destination must already be a replica. Each move lowers the sum of the squared loads, so
    /// repeating this terminates.
    fn even_out(&mut self, load: &mut Load, only_listed: bool) -> bool {
        let targets = || self.unchosen().filter(|to| !only_listed || self.device.replicas.contains(to));
        let moves =
            self.chosen.iter().enumerate().flat_map(|(place, from)| targets().map(move |to| (place, *from, to)));
        let useful = moves.filter(|(_, from, to)| {
            load_of(load, *to) + 2 <= load_of(load, *from)
                && !self.lost.contains(to)
                && self.drawbacks(*to, Some(*from)) <= self.drawbacks(*from, Some(*from))
        });
        let best = useful.min_by_key(|(_, from, to)| (self.device.in_sync.contains(from), load_of(load, *to)));
        let Some((place, from, to)) = best else { return false };
        self.chosen[place] = to;
        *load.entry(from).or_default() -= 1;
        *load.entry(to).or_default() += 1;
        true
    }

    /// Returns the chosen replicas, followed by the old in-sync replicas that are kept until the chosen ones have
    /// caught up.
    fn finish(self) -> Vec<NodeNumber> {
        let Choice { state, device, lost, mut chosen, .. } = self;
        let copies = 1 + chosen.iter().filter(|node| !lost.contains(node)).count();
        let draining = state.nodes.iter().filter(|(node, member)| member.draining && !lost.contains(node));
        let mut spare: Vec<NodeNumber> = draining.map(|(node, _)| *node).filter(|node| *node != device.node).collect();
        spare.sort_by_key(|node| (!device.in_sync.contains(node), !device.replicas.contains(node)));
        chosen.extend(spare.into_iter().take(state.min_copies().saturating_sub(copies)));
        chosen.sort_by_key(|node| device.replicas.iter().position(|replica| replica == node).unwrap_or(usize::MAX));
        let missing = chosen.iter().filter(|node| !device.in_sync.contains(node)).count();
        let is_outgoing = |node: &NodeNumber| {
            device.in_sync.contains(node) && state.nodes.contains_key(node) && !chosen.contains(node)
        };
        let outgoing: Vec<NodeNumber> = device.replicas.iter().copied().filter(is_outgoing).take(missing).collect();
        [chosen, outgoing].concat()
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    use crate::state::{Command, Member, sample};

    /// Returns a cluster of nodes in these zones, with one device each.
    fn cluster(zones: &[&str]) -> State {
        let mut state = sample::founded(16);
        (1..).zip(zones).for_each(|(number, zone)| join(&mut state, number, zone));
        state
    }

    fn join(state: &mut State, number: u8, zone: &str) {
        let member = Member { zone: zone.into(), ..sample::member(number) };
        state.apply(Command::Admit(sample::admission(member, true))).unwrap();
    }

    /// Removes the other devices, so that no replica moves for the sake of an even spread.
    fn keep_first_device(state: &mut State) {
        state.devices.retain(|number, _| *number == 0);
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

    /// Lets replicas catch up, one at a time, until nothing changes. Returns how many were copied.
    fn settle(state: &mut State) -> usize {
        for copied in 0..1_000 {
            for (device, replicas) in choose(state, &BTreeSet::new()) {
                state.apply(Command::Replicate { device, replicas }).unwrap();
            }
            let behind = state.devices.iter().find_map(|(number, device)| {
                let node = *device.replicas.iter().find(|node| !device.in_sync.contains(node))?;
                Some(Command::InSync {
                    device: *number,
                    term: device.term,
                    changes: device.changes,
                    node,
                    in_sync: true,
                })
            });
            let Some(enters) = behind else {
                assert_eq!(choose(state, &BTreeSet::new()), []);
                return copied;
            };
            state.apply(enters).unwrap();
        }
        panic!("the replicas keep moving");
    }

    fn held(state: &State) -> Vec<usize> {
        let holds = |node| state.devices.values().filter(|device| device.replicas.contains(node)).count();
        state.nodes.keys().map(holds).collect()
    }

    #[test]
    fn replicas_spread_evenly_over_nodes_that_join_one_after_the_other() {
        for factor in [2, 3] {
            let mut state = cluster(&[""]);
            set(&mut state, factor);
            for number in 2..=16 {
                join(&mut state, number, "");
                let copied = settle(&mut state);
                assert!(copied <= 2 * factor as usize, "{copied} replicas were copied for node {number}");
                let each = (factor as usize).min(number.into()) - 1;
                assert_eq!(held(&state), vec![each; number.into()], "factor {factor}");
            }
        }
    }

    #[test]
    fn zones_come_before_an_even_spread() {
        let mut state = cluster(&["a"]);
        set(&mut state, 3);
        for (number, zone) in (2..).zip(["a", "a", "a", "b", "b", "c"]) {
            join(&mut state, number, zone);
            settle(&mut state);
        }
        for device in state.devices.values() {
            let zones: BTreeSet<_> = device.in_sync.iter().map(|node| &state.nodes[node].zone).collect();
            assert_eq!((zones.len(), device.replicas.len()), (3, 2));
        }
        let held = held(&state);
        assert!(held[..4].iter().all(|count| *count <= 1) && held[4].abs_diff(held[5]) <= 1, "{held:?}");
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
        assert_eq!(choose(&state, &BTreeSet::new()), [(1, vec![3]), (2, vec![1])], "each node is to hold one");
        agree(&mut state);
        keep_first_device(&mut state);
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
        keep_first_device(&mut state);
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
    fn a_replica_stays_while_the_node_of_its_replacement_is_in_doubt() {
        let mut state = cluster(&["", "", ""]);
        state.apply(Command::Replicate { device: 0, replicas: vec![2, 3] }).unwrap();
        enter(&mut state, 3);
        assert!(!is_premature(&state.devices[&0], &[3], |_| true), "the dropped replica is behind");
        enter(&mut state, 2);
        let device = &state.devices[&0];
        assert!(is_premature(device, &[3], |node| node == 3));
        assert!(!is_premature(device, &[3], |node| node == 2));
        assert!(!is_premature(device, &[], |_| true), "the device is to have no replica");
    }

    #[test]
    fn a_draining_node_stands_in_for_a_lost_one() {
        let mut state = cluster(&["", "", ""]);
        state.nodes.values_mut().for_each(|member| member.versions = (1, 4));
        state.apply(Command::Set { name: "min_copies".into(), value: "2".into() }).unwrap();
        state.apply(Command::Drain { node: 3, draining: true }).unwrap();
        agree(&mut state);
        assert_eq!(state.devices[&0].replicas, [2]);
        agree_without(&mut state, &[2]);
        assert_eq!(state.devices[&0].replicas, [2, 3]);
        enter(&mut state, 3);
        enter(&mut state, 2);
        agree(&mut state);
        assert_eq!(state.devices[&0].replicas, [2]);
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
