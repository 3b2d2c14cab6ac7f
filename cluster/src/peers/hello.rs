//! The handshake between two nodes, and the reasons for refusing it.

use ringhold_wire::tls::NODE_NAME;
use ringhold_wire::wire::{Mismatch, Protocol};
use serde::{Deserialize, Serialize};

/// The first value on a connection between nodes, sent by the connecting node. The accepting node includes its own in
/// the welcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerHello {
    pub protocol: Protocol,
    /// The program and its version, for display: `ringhold 0.1.0`.
    pub release: String,
    /// The id of the cluster that the node belongs to or was told to join; `None` if it knows of none yet.
    pub cluster: Option<[u8; 16]>,
    /// For display only.
    pub cluster_name: String,
    pub node: PeerName,
}

impl PeerHello {
    /// Creates the hello of a node of this build.
    pub fn new(release: impl Into<String>, node: PeerName) -> PeerHello {
        let (cluster, cluster_name) = (None, String::new());
        PeerHello { protocol: Protocol::OWN, release: release.into(), cluster, cluster_name, node }
    }
}

/// The identity of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerName {
    /// Generated once, and stored in the node's data directory.
    pub id: [u8; 16],
    /// Random, and new at each start. It distinguishes two processes that run concurrently with the same id.
    pub incarnation: u64,
    /// The node's number in the cluster; `None` before admission.
    pub number: Option<u32>,
    /// The configured name, for display.
    pub name: String,
    /// The node's advertised address.
    pub address: String,
}

/// The response to a hello. `Refused` keeps its position, so that other releases can read it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PeerGreeting {
    Refused(PeerRefused),
    Welcome(PeerHello),
}

/// Why one node refuses another, with the remedy. The `Display` text is suitable for users on either side.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum PeerRefused {
    /// The caller has a newer protocol. This variant keeps its position.
    #[error("{}", .caller.explain_refusal("the connecting node", *.node))]
    Version { caller: Protocol, node: Protocol },
    #[error(
        "the presented certificate is not a node's: it does not contain the name `{NODE_NAME}`. Configure \
         one that was issued for a node (`node.pem`, not `client.pem`)"
    )]
    Certificate,
    #[error(
        "the node belongs to cluster {} and was contacted by a node of cluster {}: check the address, and whether a data directory \
         of another cluster is used. If the cluster was recovered without one of the two, that one joins with an empty data directory", cluster(.node, .node_name), cluster(.caller, .caller_name)
    )]
    Cluster { caller: [u8; 16], caller_name: String, node: [u8; 16], node_name: String },
    #[error("the node has connected to itself at this address. Leave out its own address")]
    Itself,
    #[error(
        "two nodes run with one identity, {}: one is `{}` at {}, the other `{}` at {}. One data directory was copied to \
         where another node runs, or is used twice: stop one of them, and give it an empty data directory to join with",
        id(&.there.id), .there.name, .there.address, .here.name, .here.address
    )]
    SameIdentity { there: Box<PeerName>, here: Box<PeerName> },
    #[error(
        "node {} was expected at this address, and `{}` is there, node {}. Its address has changed, or its data directory \
         was replaced: check the cluster's nodes", id(.expected), .found.name, id(&.found.id)
    )]
    AnotherNode { expected: [u8; 16], found: Box<PeerName> },
    #[error("the node has reached its limit of {peers_max} connected nodes. Try again later")]
    TooMany { peers_max: u32 },
    #[error("the node is stopping. Try again, or use another")]
    Stopping,
    #[error("the node is not part of a cluster: no other node may connect to it. Start it as a member of a cluster")]
    Alone,
    /// The caller has an older protocol, or its hello is invalid. This variant keeps its position.
    #[error("{0}")]
    Hello(String),
    /// A reason given by the node's [`PeerService`](super::PeerService).
    #[error("{0}")]
    Service(String),
    /// The node with this number is no longer a member of the cluster. `why` is human-readable.
    #[error("{why}")]
    Removed { number: u32, why: String },
}

impl From<Mismatch> for PeerRefused {
    fn from(mismatch: Mismatch) -> PeerRefused {
        match mismatch {
            Mismatch::Older(text) => PeerRefused::Hello(text),
            Mismatch::Newer(caller) => PeerRefused::Version { caller, node: Protocol::OWN },
        }
    }
}

fn cluster(id: &[u8; 16], name: &str) -> String {
    format!("`{name}` ({})", self::id(id))
}

/// Formats a node or cluster id for display.
pub fn id(bytes: &[u8; 16]) -> String {
    hex::encode(bytes)
}

/// Checks whether two nodes may communicate, based only on their hellos. Both sides call this. `caller` is the
/// connecting node.
pub(crate) fn compare(caller: &PeerHello, node: &PeerHello) -> Result<(), PeerRefused> {
    if caller.node.id == node.node.id {
        return Err(if caller.node.incarnation == node.node.incarnation {
            PeerRefused::Itself
        } else {
            let (there, here) = (Box::new(caller.node.clone()), Box::new(node.node.clone()));
            PeerRefused::SameIdentity { there, here }
        });
    }
    match (caller.cluster, node.cluster) {
        (Some(a), Some(b)) if a != b => Err(PeerRefused::Cluster {
            caller: a,
            caller_name: caller.cluster_name.clone(),
            node: b,
            node_name: node.cluster_name.clone(),
        }),
        // A node that is not in a cluster yet may request admission, which the service decides.
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use ringhold_wire::wire;

    use super::*;

    fn hello(id: u8, incarnation: u64, cluster: Option<u8>) -> PeerHello {
        let node = PeerName { id: [id; 16], incarnation, name: format!("n{id}"), ..PeerName::default() };
        PeerHello { cluster: cluster.map(|c| [c; 16]), cluster_name: "c".into(), ..PeerHello::new("test", node) }
    }

    #[test]
    fn a_hello_begins_with_its_protocol_and_refusals_of_another_keep_their_encoding() {
        let bytes = wire::encode(&hello(1, 1, None)).unwrap();
        assert_eq!(Protocol::of_hello(&bytes[4..]).unwrap(), Protocol::OWN);
        let encoded = |refused| wire::encode(&PeerGreeting::Refused(refused)).unwrap().split_off(4);
        assert_eq!(encoded(PeerRefused::Version { caller: Protocol(1, 2), node: Protocol(3, 4) }), [0, 0, 1, 2, 3, 4]);
        assert_eq!(encoded(Mismatch::Older("a".into()).into()), [0, 9, 1, b'a']);
    }

    #[test]
    fn another_cluster_and_another_with_the_same_identity_are_told_apart() {
        assert_eq!(compare(&hello(1, 1, Some(7)), &hello(2, 2, Some(7))), Ok(()));
        assert_eq!(compare(&hello(1, 1, None), &hello(2, 2, Some(7))), Ok(()));
        let text = compare(&hello(1, 1, Some(7)), &hello(2, 2, Some(8))).unwrap_err().to_string();
        assert!(text.contains("0707") && text.contains("0808") && text.contains("check the address"), "{text}");
        assert_eq!(compare(&hello(1, 1, Some(7)), &hello(1, 1, Some(7))), Err(PeerRefused::Itself));
        let text = compare(&hello(1, 1, None), &hello(1, 2, None)).unwrap_err().to_string();
        assert!(text.contains("one identity") && text.contains("copied"), "{text}");
    }
}
