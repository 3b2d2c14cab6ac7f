//! The distance between devices, and the choice of nodes that hold replicas.

use std::collections::BTreeSet;

use super::{Near, Place};
use crate::state::{DeviceNumber, NodeNumber, State};

/// Returns the distance between two devices; [`Near::Apart`] if either does not exist.
pub fn near(state: &State, a: DeviceNumber, b: DeviceNumber) -> Near {
    let (Some(a), Some(b)) = (state.devices.get(&a), state.devices.get(&b)) else {
        return Near::Apart;
    };
    if a.node != b.node {
        let zone = |node| state.nodes.get(&node).map(|member| member.zone.as_str()).filter(|zone| !zone.is_empty());
        let same = zone(a.node).is_some_and(|of_a| zone(b.node) == Some(of_a));
        return if same { Near::Zone } else { Near::Apart };
    }
    let (Some(a), Some(b)) = (a.place(), b.place()) else { return Near::Node };
    let ends = |links: &Place, at: &Place| at.pci.as_ref().is_some_and(|pci| links.nvlinks.contains(pci));
    if ends(a, b) || ends(b, a) || !a.nvlinks.is_disjoint(&b.nvlinks) {
        Near::Nvlink
    } else if a.pcie_switch.is_some() && a.pcie_switch == b.pcie_switch {
        Near::PcieSwitch
    } else if a.numa_node.is_some() && a.numa_node == b.numa_node {
        Near::Numa
    } else {
        Near::Node
    }
}

/// Returns the nodes that should hold replicas of a node's devices, so that `factor` nodes store them including the
/// owner, or fewer if the cluster is too small. Prefers zones that store no replica yet, then zones other than the
/// owner's, then the rest. Within each group, it takes the nodes whose numbers follow the owner's, which spreads
/// replicas about evenly.
///
/// A node without a zone shares a zone with no other node. Draining nodes hold no replicas.
pub fn replicas(state: &State, owner: NodeNumber, factor: usize) -> Vec<NodeNumber> {
    let Some(own) = state.nodes.get(&owner) else {
        return Vec::new();
    };
    let after = state.nodes.range(owner + 1..);
    let before = state.nodes.range(..owner);
    let mut left: Vec<_> = after.chain(before).filter(|(_, member)| !member.draining).collect();
    let mut chosen = Vec::new();
    let mut zones = BTreeSet::from([own.zone.as_str()]);
    while chosen.len() + 1 < factor && !left.is_empty() {
        let apart = |zone: &str| zone.is_empty() || !zones.contains(zone);
        let other = |zone: &str| zone.is_empty() || *zone != own.zone;
        let next = left.iter().position(|(_, member)| apart(&member.zone));
        let next = next.or_else(|| left.iter().position(|(_, member)| other(&member.zone))).unwrap_or(0);
        let (node, member) = left.remove(next);
        chosen.push(*node);
        zones.insert(&member.zone);
    }
    chosen
}
