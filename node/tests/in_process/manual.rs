//! For tests that put shards where they want them.

use std::time::Duration;

use ringhold::node::Node;
use ringhold_cluster::control::state::Command;

/// Has no shards move by themselves in a cluster that this node has just founded.
pub async fn leave_shards(node: &Node) {
    let cluster = node.cluster().expect("it has one");
    if cluster.state().nodes.len() == 1 {
        let manual = Command::Set { name: "rebalance".into(), value: "manual".into() };
        cluster.control().propose(manual, Duration::from_secs(60)).await.unwrap().unwrap();
    }
}
