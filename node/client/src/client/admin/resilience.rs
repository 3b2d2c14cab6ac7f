//! Predicts which failures a cluster tolerates after a drain or a removal.

use std::collections::BTreeMap;
use std::fmt;

use ringhold_wire::voters::{self, Candidate, Presence};
use serde::Serialize;

use super::report::{is_silent, setting};
use super::{ClusterStatus, Device, DeviceNumber, NodeNumber, Role};

/// The failures that a cluster tolerates after a change of its members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Resilience {
    /// How many nodes vote.
    pub voters: usize,
    /// How many of the voters answer.
    pub voters_up: usize,
    /// How many more voters may fail without the loss of the quorum.
    pub may_fail: usize,
    /// The devices that own shards and have only one in-sync replica.
    pub single_copies: Vec<DeviceNumber>,
    /// Whether too few nodes answer for the setting `min_copies`.
    pub commits_wait: bool,
    /// How many copies of each actor remain: one on each node that answers and is not draining, up to `copies_wanted`.
    pub copies: usize,
    /// The setting `replication_factor`.
    pub copies_wanted: usize,
}

impl Resilience {
    /// Predicts the state after the removal of the nodes `removed`, and with the node `drained` draining.
    pub fn after(status: &ClusterStatus, removed: &[NodeNumber], drained: Option<NodeNumber>) -> Resilience {
        let members = status.nodes.iter().filter(|node| !removed.contains(&node.number) && node.role != Role::Joining);
        let candidates = members.map(|node| {
            let presence = if is_silent(node) { Presence::Behind } else { Presence::Follows };
            let serving = !node.draining && drained != Some(node.number);
            (u64::from(node.number), Candidate { zone: node.zone.clone(), serving, presence })
        });
        let candidates: BTreeMap<u64, Candidate> = candidates.collect();
        let number = |name| setting(status, name)?.parse::<u32>().ok();

        let current = status.nodes.iter().filter(|node| matches!(node.role, Role::Voter | Role::Leader));
        let current = current.map(|node| node.number.into()).collect();
        let voters = voters::choose(&candidates, &current, number("voters_max").unwrap_or(5));
        let follows = |voter: &&u64| candidates.get(*voter).is_some_and(|node| node.presence == Presence::Follows);
        let voters_up = voters.iter().filter(follows).count();

        let serving = || candidates.values().filter(|node| node.serving);
        let min_copies = number("min_copies").min(number("replication_factor")).unwrap_or(1) as usize;
        let answering = serving().filter(|node| node.presence == Presence::Follows).count();
        let min_copies = min_copies.min(serving().count());
        // A draining node keeps a copy while commits would otherwise wait.
        let copies = answering
            .max(min_copies.min(candidates.values().filter(|node| node.presence == Presence::Follows).count()));
        let has_one_replica = |device: &&Device| {
            device.shards > 0 && device.in_sync.iter().filter(|node| !removed.contains(node)).count() <= 1
        };
        let copies_wanted = number("replication_factor").unwrap_or(1) as usize;
        Resilience {
            copies: copies_wanted.min(copies).max(1),
            copies_wanted,
            voters: voters.len(),
            voters_up,
            may_fail: voters_up.saturating_sub(voters.len() / 2 + 1),
            single_copies: status.devices.iter().filter(has_one_replica).map(|device| device.number).collect(),
            commits_wait: copies < min_copies,
        }
    }

    /// Describes the state in sentences, each with whether it names a risk.
    #[doc(hidden)]
    pub fn sentences(&self) -> Vec<(String, bool)> {
        let copies = match self.copies {
            1 => {
                "Only one copy of each actor remains: it is unavailable while its node is down, and lost with that disk"
                    .into()
            }
            copies => format!("{copies} copies of each actor remain"),
        };
        let mut sentences = vec![(copies, self.copies == 1), (self.votes(), self.may_fail == 0)];
        if !self.single_copies.is_empty() {
            let devices: Vec<String> = self.single_copies.iter().map(DeviceNumber::to_string).collect();
            let text = format!(
                "Only one node has all of device {}, until it is copied to another: `ringhold cluster devices` shows when",
                devices.join(", ")
            );
            sentences.push((text, true));
        }
        if self.commits_wait {
            let text = "Too few nodes answer for `min_copies`: replies of `committed` types wait until you start or remove the others";
            sentences.push((text.into(), true));
        }
        sentences
    }

    fn votes(&self) -> String {
        let voters = if self.voters == 1 { "one node votes".into() } else { format!("{} nodes vote", self.voters) };
        let answering =
            if self.voters_up == self.voters { String::new() } else { format!(", of which {} answer", self.voters_up) };
        let tolerance = match (self.voters, self.may_fail) {
            (1, _) => "if it fails, the cluster stops".into(),
            (_, 0) => "if one of these fails, the cluster stops".into(),
            (_, n) if self.copies == 1 => format!("the quorum survives the loss of {n} of these"),
            (_, 1) => "the cluster continues if one of these fails".into(),
            (_, n) => format!("the cluster continues if {n} of these fail"),
        };
        format!("From then on, {voters}{answering}: {tolerance}")
    }
}

impl fmt::Display for Resilience {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.sentences().into_iter().map(|(text, _)| text).collect::<Vec<_>>().join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::admin::report::SILENT_MS;
    use crate::client::admin::{Node, Setting};

    #[test]
    fn the_effect_of_a_removal_is_predicted() {
        let node =
            |number, role, heard_ms| Node { number, role, heard_ms, name: format!("n{number}"), ..Node::default() };
        let device = |number, in_sync: &[NodeNumber]| Device {
            number,
            node: in_sync[0],
            shards: 8,
            in_sync: in_sync.to_vec(),
            ..Device::default()
        };
        let nodes = vec![
            node(1, Role::Leader, Some(0)),
            node(2, Role::Voter, Some(50)),
            node(3, Role::Voter, Some(60)),
            node(4, Role::Joining, None),
        ];
        let devices = vec![device(0, &[1, 2]), device(1, &[2, 3])];
        let mut status = ClusterStatus { nodes, devices, ..ClusterStatus::default() };
        let left = |status: &ClusterStatus, gone: &[NodeNumber]| {
            let left = Resilience::after(status, gone, None);
            (left.voters, left.voters_up, left.may_fail, left.single_copies)
        };
        assert_eq!(left(&status, &[]), (3, 3, 1, vec![]));
        assert_eq!(left(&status, &[4]), (3, 3, 1, vec![]), "it never took part");
        assert_eq!(left(&status, &[3]), (1, 1, 0, vec![1]));
        status.nodes[1].heard_ms = Some(SILENT_MS);
        assert_eq!(left(&status, &[3]), (1, 1, 0, vec![1]), "the one that answers goes on alone");
        assert_eq!(left(&status, &[]), (3, 2, 0, vec![]));
        let text = Resilience::after(&status, &[], None).to_string();
        assert!(text.contains("3 nodes vote, of which 2 answer: if one of these fails, the cluster stops"), "{text}");
    }

    #[test]
    fn a_second_drain_among_three_nodes_leaves_one_copy() {
        let node = |number| Node { number, role: Role::Voter, heard_ms: Some(0), ..Node::default() };
        let settings = vec![Setting { name: "replication_factor".into(), value: "2".into(), ..Setting::default() }];
        let mut status = ClusterStatus { nodes: (1..=3).map(node).collect(), settings, ..ClusterStatus::default() };
        let first = Resilience::after(&status, &[], Some(3));
        assert!(first.to_string().starts_with("2 copies of each actor remain\n"), "{first}");
        status.nodes[2].draining = true;
        let second = Resilience::after(&status, &[], Some(2));
        let text = second.to_string();
        assert!(second.sentences()[0].1 && text.starts_with("Only one copy") && !text.contains("continues"), "{text}");

        status.settings.push(Setting { name: "min_copies".into(), value: "2".into(), ..Setting::default() });
        status.nodes[1].heard_ms = None;
        let beside_a_dead_node = Resilience::after(&status, &[], None);
        assert_eq!((beside_a_dead_node.copies, beside_a_dead_node.commits_wait), (2, false));
    }
}
