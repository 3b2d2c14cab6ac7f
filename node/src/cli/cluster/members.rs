//! `node drain` and `node remove`.

use ringhold_cluster::state::{NodeNumber, Refused};
use ringhold_wire::wire::admin::{Node, Status};
use serde_json::json;

use crate::cli::Globals;
use crate::cli::connect;
use crate::cli::output::{Output, counted};
use crate::client::admin::report::is_silent;
use crate::client::admin::{Drained, Resilience, find_node};
use crate::exit::{self, Failure};

const KEEP_DISK: &str = "Keep its disk until `ringhold cluster token` works: it may have the only copy of the authority's key (`tls/ca.key`)";

pub fn drain(globals: &Globals, which: &str, draining: bool, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |admin| {
        let drained = if draining { admin.drain(which).await? } else { admin.undrain(which).await? };
        output.result(&drained, || format!("{drained}\n"));
        Ok(exit::OK)
    })
}

pub fn check_drain(globals: &Globals, which: &str, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |admin| {
        let drained = Drained::predict(&admin.status().await?, which, true)?;
        let Drained { node, shards, left, .. } = &drained;
        let shards = counted((*shards).into(), "shard");
        output.result(&drained, || format!("node {node} would give up {shards}; nothing was changed\n{left}\n"));
        Ok(exit::OK)
    })
}

/// Removes nodes. `loses` means that they are permanently lost, and that other nodes take over without the state that
/// only they stored.
pub fn remove(globals: &Globals, which: &[String], loses: bool, yes: bool, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |admin| {
        let status = admin.status().await?;
        let mut found: Vec<&Node> = which.iter().map(|which| find_node(&status, which)).collect::<Result<_, _>>()?;
        // Removing the node that answers ends the connection, and probably revokes the command's certificate.
        found.sort_by_key(|node| node.number == status.asked);
        let owning: Vec<&Node> = found.iter().copied().filter(|node| node.shards > 0).collect();
        for owner in &owning {
            if !loses {
                let refused = Refused::StillOwns { node: owner.number, shards: owner.shards };
                return Err(Failure::new(exit::FAILED, refused.to_string()));
            }
            if !is_silent(owner) {
                return Err(Failure::new(exit::FAILED, Refused::Lives(owner.number).to_string()));
            }
        }
        if let Some(why) = surviving_replica(&status, &found) {
            return Err(Failure::new(exit::FAILED, why));
        }
        let gone: Vec<NodeNumber> = found.iter().map(|node| node.number).collect();
        let left = Resilience::after(&status, &gone, None);
        if !yes {
            let each = found.iter().map(|node| format!("node {} (`{}` at {})", node.number, node.name, node.address));
            let mut what = format!("the cluster would lose {}", each.collect::<Vec<_>>().join(", "));
            what += &format!(
                "\n{left}\nThe certificates in a removed node's data directory are revoked, also for programs that use copies"
            );
            if !owning.is_empty() {
                what += &format!(
                    "\nThe state of the actors of {} is permanently lost, except for outdated replicas",
                    counted(owning.iter().map(|node| u64::from(node.shards)).sum(), "shard")
                );
            }
            if found.iter().any(|node| is_silent(node)) {
                what += &format!("\n{KEEP_DISK}");
            }
            output.confirm(&what, if found.len() == 1 { "Remove it?" } else { "Remove them?" })?;
        }
        for gone in &found {
            if gone.shards > 0 {
                admin.abandon_node(gone.number).await?;
            } else if found.len() > 1 && is_silent(gone) && gone.devices > 0 {
                // Abandon this node's devices too, or removing the other nodes would wait for its undelivered messages.
                let _ = admin.abandon_node(gone.number).await;
            }
        }
        for gone in &found {
            admin.remove_node(gone.number).await?;
        }
        output.result(json!({"removed": gone, "left": left}), || {
            let each: Vec<String> = gone.iter().map(NodeNumber::to_string).collect();
            let mut text = format!(
                "removed: node {}. Stop it if it still runs, and do not start it with its data directory again\n{}\n\
                 The certificates that it has reported from that directory are revoked: see `ringhold cluster revoked`\n",
                each.join(", "),
                left
            );
            if !owning.is_empty() {
                text += "Other nodes continue from their replicas: their logs show which\n";
            }
            if found.iter().any(|node| is_silent(node)) {
                text += &format!("{KEEP_DISK}\n");
            }
            text
        });
        Ok(exit::OK)
    })
}

/// Explains why these nodes must not be abandoned yet: a remaining member, which is also down, has an in-sync replica
/// of one of their devices.
fn surviving_replica(status: &Status, gone: &[&Node]) -> Option<String> {
    let is_gone = |number: NodeNumber| gone.iter().any(|node| node.number == number);
    let devices = status.devices.iter().filter(|device| device.shards > 0 && is_gone(device.node));
    let mut held = devices.flat_map(|device| device.in_sync.iter().map(move |node| (device.number, *node)));
    let (device, other) = held.find(|(_, node)| !is_gone(*node))?;
    let name = status.nodes.iter().find(|node| node.number == other).map_or("?", |node| node.name.as_str());
    Some(format!(
        "node {other} (`{name}`) has a complete copy of device {device}: start that node, and the device loses \
         nothing. If it is running, try again in a moment. If it is permanently lost too, name both nodes"
    ))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_device_with_a_surviving_replica_is_not_abandoned() {
        let status = super::super::tests::with_silent_nodes();
        let why = surviving_replica(&status, &[&status.nodes[1]]).unwrap();
        assert!(why.starts_with("node 3 (`n3`) has a complete copy of device 1: start that node"), "{why}");
        assert_eq!(surviving_replica(&status, &[&status.nodes[1], &status.nodes[2]]), None);
        assert_eq!(surviving_replica(&status, &[&status.nodes[0]]), None);
    }
}
