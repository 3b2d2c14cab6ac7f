//! `node drain` and `node remove`: what nodes leave behind, and what that costs.

use std::collections::BTreeMap;

use ringhold_cluster::state::{DeviceNumber, NodeNumber, Refused};
use ringhold_wire::voters::{self, Candidate, Presence};
use ringhold_wire::wire::admin::{Device, Node, Request, Role, Status};
use serde_json::{Value, json};

use super::{SILENT_MS, change, status};
use crate::cli::Globals;
use crate::cli::connect::{self, Connection};
use crate::cli::exit::{self, Failure};
use crate::cli::output::{Output, counted};

/// Returns the node with this number or name.
fn find<'a>(status: &'a Status, which: &str) -> Result<&'a Node, Failure> {
    let by_number = status.nodes.iter().find(|node| node.number.to_string() == which);
    let by_name = status.nodes.iter().find(|node| node.name == which);
    if let (Some(number), Some(name)) = (by_number, by_name)
        && number.number != name.number
    {
        return Err(Failure::usage(format!(
            "`{which}` is the number of node `{}` and the name of node {}: use the node's other identifier",
            number.name, name.number
        )));
    }
    by_number.or(by_name).ok_or_else(|| {
        let names: Vec<String> = status.nodes.iter().map(|node| format!("{} ({})", node.number, node.name)).collect();
        Failure::usage(format!("the cluster has no node `{which}`: it has {}", names.join(", ")))
    })
}

pub fn drain(globals: &Globals, which: &str, draining: bool, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |node: &Connection| {
        let status = status(node).await?;
        let found = find(&status, which)?;
        change(node, Request::Drain { node: found.number, draining }).await?;
        let left = Left::when(&status, &[], draining.then_some(found.number));
        let value = json!({"node": found.number, "draining": draining, "shards": found.shards, "left": left.json()});
        output.result(value, || match draining {
            false => format!("node {} may be given shards again\n", found.number),
            true if found.shards == 0 => {
                format!("node {} owns no shards and gets no more\n{}\n", found.number, left.text())
            }
            true => format!(
                "node {} gets no more shards; it still owns {}\n{}\n",
                found.number,
                counted(u64::from(found.shards), "shard"),
                left.text()
            ),
        });
        Ok(exit::OK)
    })
}

/// Removes nodes. `loses` means that they are gone for good, and that other nodes take over without the state that only
/// these had.
pub fn remove(globals: &Globals, which: &[String], loses: bool, yes: bool, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |node: &Connection| {
        let status = status(node).await?;
        let found: Vec<&Node> = which.iter().map(|which| find(&status, which)).collect::<Result<_, _>>()?;
        let owning: Vec<&Node> = found.iter().copied().filter(|node| node.shards > 0).collect();
        for Node { number, shards, heard_ms, .. } in &owning {
            let refused = match () {
                () if !loses => Refused::StillOwns { node: *number, shards: *shards },
                () if heard_ms.is_some_and(|ago| ago < SILENT_MS) => Refused::Lives(*number),
                () => continue,
            };
            return Err(Failure::new(exit::FAILED, refused.to_string()));
        }
        if let Some(why) = has_all(&status, &found) {
            return Err(Failure::new(exit::FAILED, why));
        }
        let gone: Vec<NodeNumber> = found.iter().map(|node| node.number).collect();
        let left = Left::when(&status, &gone, None);
        if !yes {
            let each = found.iter().map(|node| format!("node {} (`{}` at {})", node.number, node.name, node.address));
            let mut what = format!("the cluster would lose {}", each.collect::<Vec<_>>().join(", "));
            what += &format!("\n{}", left.text());
            if !owning.is_empty() {
                what += &format!(
                    "\nThe state of the actors of {} is lost for good, except for what older copies have",
                    counted(owning.iter().map(|node| u64::from(node.shards)).sum(), "shard")
                );
            }
            output.confirm(&what, if found.len() == 1 { "Remove it?" } else { "Remove them?" })?;
        }
        for gone in &found {
            let forsaken = match (gone.shards > 0, found.len() > 1 && is_silent(gone) && gone.devices > 0) {
                (true, _) => change(node, Request::Forsake { node: gone.number }).await,
                // So that the removal of the others does not wait for what its devices may still have for them.
                (false, true) => change(node, Request::Forsake { node: gone.number }).await.or(Ok(())),
                (false, false) => Ok(()),
            };
            forsaken?;
        }
        for gone in &found {
            change(node, Request::Remove { node: gone.number }).await?;
        }
        output.result(json!({"removed": gone, "left": left.json()}), || {
            let each: Vec<String> = gone.iter().map(NodeNumber::to_string).collect();
            let mut text = format!(
                "removed: node {}. Stop it if it still runs, and do not start it with its data folder again\n{}\n\
                 The certificates in that folder are still valid for clients: `ringhold cluster revoke` ends that, with their files or \
                 with the serial numbers that are in the audit log of the node that let it join\n",
                each.join(", "),
                left.text()
            );
            if !owning.is_empty() {
                text += "Other nodes continue from the copies that they have: their logs say from which\n";
            }
            if found.iter().any(|node| is_silent(node)) {
                text += "Keep its disk until `ringhold cluster token` works: it may have the only copy of the authority's key \
                         (`tls/ca.key`)\n";
            }
            text
        });
        Ok(exit::OK)
    })
}

fn is_silent(node: &Node) -> bool {
    node.heard_ms.is_none_or(|ago| ago >= SILENT_MS)
}

/// What the cluster can still bear after a change to its nodes.
pub struct Left {
    voters: usize,
    /// Of these.
    up: usize,
    /// Devices that have shards, and of which only one node has everything.
    single: Vec<DeviceNumber>,
    /// Whether too few of the nodes answer for `min_copies`.
    commits_wait: bool,
}

impl Left {
    /// Returns what is left once these nodes are gone, or this one drains.
    pub fn when(status: &Status, gone: &[NodeNumber], drains: Option<NodeNumber>) -> Left {
        let members = status.nodes.iter().filter(|node| !gone.contains(&node.number) && node.role != Role::Joining);
        let candidates = members.map(|node| {
            let presence = if is_silent(node) { Presence::Behind } else { Presence::Follows };
            let serving = !node.draining && drains != Some(node.number);
            (u64::from(node.number), Candidate { zone: node.zone.clone(), serving, presence })
        });
        let candidates: BTreeMap<u64, Candidate> = candidates.collect();
        let vote = status.nodes.iter().filter(|node| matches!(node.role, Role::Voter | Role::Leader));
        let setting = |name| status.settings.iter().find(|setting| setting.name == name)?.value.parse::<u32>().ok();
        let most = setting("voters_max").unwrap_or(5);
        let serving = || candidates.values().filter(|node| node.serving);
        let min_copies = setting("min_copies").min(setting("replication_factor")).unwrap_or(1) as usize;
        let answering = serving().filter(|node| node.presence == Presence::Follows).count();
        let voters = voters::choose(&candidates, &vote.map(|node| node.number.into()).collect(), most);
        let follows = |voter: &&u64| candidates.get(voter).is_some_and(|node| node.presence == Presence::Follows);
        let has_one = |device: &&Device| {
            device.shards > 0 && device.in_sync.iter().filter(|node| !gone.contains(node)).count() <= 1
        };
        Left {
            voters: voters.len(),
            up: voters.iter().filter(follows).count(),
            single: status.devices.iter().filter(has_one).map(|device| device.number).collect(),
            commits_wait: answering < min_copies.min(serving().count()),
        }
    }

    /// Returns how many of the voters may fail until the cluster stops.
    fn may_fail(&self) -> usize {
        self.up.saturating_sub(self.voters / 2 + 1)
    }

    fn json(&self) -> Value {
        json!({"voters": self.voters, "voters_up": self.up, "may_fail": self.may_fail(), "single_copies": self.single, "commits_wait": self.commits_wait})
    }

    pub fn text(&self) -> String {
        let then = match (self.voters, self.may_fail()) {
            (1, _) => "if it fails, the cluster stops".into(),
            (_, 0) => "if one of these fails, the cluster stops".into(),
            (_, 1) => "the cluster goes on if one of these fails".into(),
            (_, n) => format!("the cluster goes on if {n} of these fail"),
        };
        let votes = if self.voters == 1 { "one node votes".into() } else { format!("{} nodes vote", self.voters) };
        let mut text = match self.up == self.voters {
            true => format!("From then on, {votes}: {then}"),
            false => format!("From then on, {votes}, of which {} answer: {then}", self.up),
        };
        if !self.single.is_empty() {
            let devices: Vec<String> = self.single.iter().map(DeviceNumber::to_string).collect();
            text += &format!(
                "\nOnly one node has all of device {}, until it is copied to another: `ringhold cluster devices` shows when",
                devices.join(", ")
            );
        }
        if self.commits_wait {
            text += "\nToo few nodes answer for `min_copies`: replies of `committed` types wait until you start or remove the others";
        }
        text
    }
}

/// Returns why the state of these nodes must not be given up yet: a node that stays in the cluster, but is away as well,
/// has a complete copy of one of their devices.
fn has_all(status: &Status, gone: &[&Node]) -> Option<String> {
    let is_gone = |number: NodeNumber| gone.iter().any(|node| node.number == number);
    let devices = status.devices.iter().filter(|device| device.shards > 0 && is_gone(device.node));
    let mut held = devices.flat_map(|device| device.in_sync.iter().map(move |node| (device.number, *node)));
    let (device, other) = held.find(|(_, node)| !is_gone(*node))?;
    let name = status.nodes.iter().find(|node| node.number == other).map_or("?", |node| node.name.as_str());
    Some(format!(
        "node {other} (`{name}`) has a complete copy of device {device}: start it, and the device loses nothing. \
         If it runs, try again in a moment. If it is gone for good as well, name both nodes"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_removal_leaves_is_told_before_it() {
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
        let mut status = Status { nodes, devices, ..Status::default() };
        let left = |status: &Status, gone: &[NodeNumber]| {
            let left = Left::when(status, gone, None);
            (left.voters, left.up, left.may_fail(), left.single)
        };
        assert_eq!(left(&status, &[]), (3, 3, 1, vec![]));
        assert_eq!(left(&status, &[4]), (3, 3, 1, vec![]), "it never took part");
        assert_eq!(left(&status, &[3]), (1, 1, 0, vec![1]));
        status.nodes[1].heard_ms = Some(SILENT_MS);
        assert_eq!(left(&status, &[3]), (1, 1, 0, vec![1]), "the one that answers goes on alone");
        assert_eq!(left(&status, &[]), (3, 2, 0, vec![]));
        let text = Left::when(&status, &[], None).text();
        assert!(text.contains("3 nodes vote, of which 2 answer: if one of these fails, the cluster stops"), "{text}");
    }

    #[test]
    fn what_another_node_has_all_of_is_not_given_up() {
        let node =
            |number, heard_ms| Node { number, name: format!("n{number}"), heard_ms, shards: 8, ..Node::default() };
        let device = |number, in_sync: &[NodeNumber]| Device {
            number,
            node: in_sync[0],
            shards: 8,
            in_sync: in_sync.to_vec(),
            ..Device::default()
        };
        let nodes = vec![node(1, Some(0)), node(2, Some(SILENT_MS)), node(3, None)];
        let devices = vec![device(0, &[1]), device(1, &[2, 3]), device(2, &[3, 2])];
        let status = Status { devices, nodes, ..Status::default() };
        let why = has_all(&status, &[&status.nodes[1]]).unwrap();
        assert!(why.starts_with("node 3 (`n3`) has a complete copy of device 1: start it"), "{why}");
        assert_eq!(has_all(&status, &[&status.nodes[1], &status.nodes[2]]), None);
        assert_eq!(has_all(&status, &[&status.nodes[0]]), None);
    }
}
