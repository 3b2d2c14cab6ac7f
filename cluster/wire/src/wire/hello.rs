//! The handshake between a client and a node.

use quinn::RecvStream;
use ringhold_actor::schema::Schema;
use serde::{Deserialize, Serialize};

use super::{Code, ControlError, HELLO_BYTES_MAX, Mismatch, Protocol, decode, receive_bytes};

#[cfg(doc)]
use super::{ADMIN_SESSIONS_MAX, ASKS_MAX};

/// The first value that a client sends, on the control stream. If shards have moved and the client has to send other messages
/// than it announced, it sends another hello on a second control stream: its session ends, and a new one starts on the same
/// connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    pub protocol: Protocol,
    /// The program and its version, for people: `ringhold 0.1.0`.
    pub client: String,
    /// The cluster that the client expects; `None` accepts any.
    pub cluster: Option<String>,
    /// The actor types the client was built with.
    pub types: Vec<TypeLayout>,
    /// The tenant as whose client an operator connects; `None` for the tenant of the certificate.
    pub tenant: Option<String>,
    /// An administrative session, which is admitted even if the node is full or sheds load: up to [`ADMIN_SESSIONS_MAX`] at a
    /// time.
    pub admin: bool,
    pub lane: Lane,
}

impl Hello {
    /// Reads a client's hello. If it has another protocol, only that is decoded.
    pub async fn receive(stream: &mut RecvStream) -> Result<Hello, ControlError> {
        let bytes = receive_bytes(stream, HELLO_BYTES_MAX).await?;
        match Protocol::of_hello(&bytes)? {
            Protocol::OWN => decode(&bytes),
            protocol => Ok(Hello { protocol, ..Hello::default() }),
        }
    }
}

/// A client's lane to one node: the messages that it has sent over all its connections, and the answers that it still expects.
///
/// A client numbers its messages across all nodes of a cluster. The lane to a node carries those for that node's actors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lane {
    /// The client's random id, created once.
    pub client: [u8; 16],
    /// The number of the expected node in its cluster; 0 for any node.
    pub node: u32,
    /// The first message that this connection may carry. Earlier ones need not be sent again.
    pub first: u64,
    /// The last message that an earlier connection, to any node, may have carried. Messages up to it may already have been
    /// handled.
    pub again: u64,
    /// The asks to this node's actors that are not sent on this connection and are still unanswered, in order. Each is the
    /// distance from the one before it (for the first one, from 0). There are at most [`ASKS_MAX`].
    pub waiting: Vec<u64>,
    /// The identity that a node gave the client earlier, if any.
    pub before: Option<Before>,
    /// The [`Owners::version`] by which the client chose this node, which may not have that version yet.
    pub table: u64,
}

/// The identity that a client received when it first connected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Before {
    /// [`Welcome::home`].
    pub home: String,
    /// [`Welcome::session`].
    pub session: u32,
    /// [`Welcome::born`].
    pub born: u64,
}

impl Lane {
    /// Encodes the increasing numbers of these asks as distances.
    pub fn distances(numbers: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let mut last = 0;
        numbers.into_iter().map(|number| number - std::mem::replace(&mut last, number)).collect()
    }

    /// Returns the numbers of the unanswered asks.
    pub fn waiting(&self) -> impl Iterator<Item = u64> {
        self.waiting.iter().scan(0u64, |number, distance| {
            *number = number.saturating_add(*distance);
            Some(*number)
        })
    }
}

/// Whether a node knows a client's earlier messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resumed {
    /// The client has not sent any.
    #[default]
    New,
    /// The node knows which of the client's messages it has received. The client resends its retained messages, and nothing is
    /// handled twice.
    Known,
    /// The node cannot know which of the client's messages were handled. The client must not send them again.
    Forgotten,
}

/// An actor type as compiled into a client or a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TypeLayout {
    pub name: String,
    /// [`Schema::layout_hash`].
    pub layout_hash: u64,
}

impl TypeLayout {
    pub fn of(schema: &Schema) -> TypeLayout {
        TypeLayout { name: schema.name.clone(), layout_hash: schema.layout_hash() }
    }
}

/// The answer to a hello.
// There is only one for each connection, and it is short-lived.
#[allow(clippy::large_enum_variant)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Greeting {
    Welcome(Welcome),
    Refused(Refused),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    pub node: NodeName,
    /// Where the client's session number is valid: the id of the cluster, or of a standalone node.
    pub home: String,
    /// The node's number in its cluster; 0 for a standalone node.
    pub number: u32,
    /// The number by which all nodes of the cluster know this client, even after a restart. It is not reused as long as anything
    /// of this client is left.
    pub session: u32,
    /// When the client first connected, in microseconds since the Unix epoch by the clock of the node that it connected to.
    /// Unique within that node.
    pub born: u64,
    pub resumed: Resumed,
    pub owners: Owners,
    /// The largest payload of a message.
    pub payload_bytes_max: u32,
    /// The most asks that may be unanswered at a time.
    pub asks_max: u32,
    /// The types in the hello that the node does not have.
    pub unknown_types: Vec<String>,
    /// The types that the node has.
    pub types: Vec<String>,
    /// The types that have the grade `fast` on the node.
    pub fast_types: Vec<String>,
    /// The serial numbers of the revoked certificates that may be those of nodes. Whenever the list changes, the node sends it again
    /// on the control stream.
    pub revoked: Vec<Vec<u8>>,
}

/// Which node owns which shard, as far as the answering node knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owners {
    /// Increases with each change, across all nodes: the greater version is the newer one. 0 from a standalone node.
    pub version: u64,
    /// The nodes of the cluster by number, and their addresses (`host:port`). Empty from a standalone node, which owns all
    /// shards.
    pub nodes: Vec<(u32, String)>,
    /// The owners of the shards in order, run-length encoded: the number of consecutive shards, and the node that owns them. Node
    /// 0 means that no node owns them.
    pub shards: Vec<(u32, u32)>,
}

impl Owners {
    /// Run-length encodes a list with the node of each shard.
    pub fn runs(nodes: impl IntoIterator<Item = u32>) -> Vec<(u32, u32)> {
        let mut runs: Vec<(u32, u32)> = Vec::new();
        for node in nodes {
            match runs.last_mut() {
                Some((count, last)) if *last == node => *count += 1,
                _ => runs.push((1, node)),
            }
        }
        runs
    }

    /// Returns the node of each shard, in order.
    pub fn of_shards(&self) -> impl Iterator<Item = u32> {
        self.shards.iter().flat_map(|(count, node)| std::iter::repeat_n(*node, *count as usize))
    }
}

/// The identity of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeName {
    /// Created once and stored in the node's data directory.
    pub id: String,
    /// From the configuration, for people.
    pub name: String,
    pub cluster: String,
    /// The version of the program it runs.
    pub version: String,
}

/// Why a client is refused. `Display` is meant to be shown to users as it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refused {
    /// The client has a newer protocol. This variant keeps its position.
    #[error("{}", .client.explain_refusal("the client", *.node))]
    Version { client: Protocol, node: Protocol },
    #[error("{}", layouts(.0))]
    Layout(Vec<LayoutMismatch>),
    #[error("the client asked for cluster `{wanted}`, and this node belongs to `{actual}`: check the address")]
    Cluster { wanted: String, actual: String },
    #[error("the node already serves {sessions_max} sessions, its limit: try again, or use another node")]
    TooManySessions { sessions_max: u32 },
    #[error("the node is overloaded and takes no new sessions ({0}): try again later, or use another node")]
    Overloaded(String),
    #[error("the node is stopping: try again, or use another node")]
    Stopping,
    /// The client has an older protocol, or its hello is invalid. This variant keeps its position.
    #[error("{0}")]
    Hello(String),
    #[error("the node is still starting{}: wait, and try again", if .0.is_empty() { String::new() } else { format!(" ({})", .0) })]
    Starting(String),
    #[error("this is node {actual} of its cluster, and the client expected node {wanted}")]
    OtherNode { wanted: u32, actual: u32 },
    #[error("another client has the number {0} here: connect again")]
    NumberTaken(u32),
    #[error(
        "the certificate is a join token's, which lets a node join but not a client connect. Use a client's \
         (`client.pem` and `client.key`)"
    )]
    Token,
    #[error("the client's certificate is not accepted: {0}")]
    Certificate(String),
    /// The client detects this from the node's [`Welcome::home`]. Nodes never send it.
    #[error(
        "its cluster {cluster} was replaced by cluster {by} (`ringhold cluster recover`), which this client has already used, \
         and lacks the writes made there. Stop that node, and check that the recovered cluster is running"
    )]
    ReplacedCluster { cluster: String, by: String },
}

impl From<Mismatch> for Refused {
    fn from(mismatch: Mismatch) -> Refused {
        match mismatch {
            Mismatch::Older(text) => Refused::Hello(text),
            Mismatch::Newer(client) => Refused::Version { client, node: Protocol::OWN },
        }
    }
}

impl Refused {
    /// Returns the cause, for programs.
    pub fn code(&self) -> Code {
        match self {
            Refused::Version { .. } | Refused::Cluster { .. } | Refused::Hello(_) | Refused::NumberTaken(_) => {
                Code::Incompatible
            }
            Refused::Layout(_) => Code::ClientLayout,
            Refused::TooManySessions { .. } | Refused::Overloaded(_) => Code::TooManySessions,
            Refused::Stopping | Refused::Starting(_) | Refused::OtherNode { .. } => Code::NoConnection,
            Refused::Token | Refused::Certificate(_) => Code::Certificate,
            Refused::ReplacedCluster { .. } => Code::ReplacedCluster,
        }
    }
}

/// An actor type for which client and node were built from different sources.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayoutMismatch {
    pub name: String,
    pub client: u64,
    pub node: u64,
}

fn layouts(mismatches: &[LayoutMismatch]) -> String {
    let each: Vec<String> = mismatches
        .iter()
        .map(|m| format!("`{}` has layout {:016x} in the client and {:016x} on the node", m.name, m.client, m.node))
        .collect();
    format!(
        "the client was built with other actor types than the node: {}. Build both from the same actor modules \
         (a change to a state, a message or a reply changes the layout), then restart the older one",
        each.join("; ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owners_are_told_as_runs_and_come_back_one_by_one() {
        let nodes = [1, 1, 2, 0, 0, 0, 1];
        let owners = Owners { shards: Owners::runs(nodes), ..Owners::default() };
        assert_eq!(owners.shards, [(2, 1), (1, 2), (3, 0), (1, 1)]);
        assert!(owners.of_shards().eq(nodes));
    }

    #[test]
    fn refusals_of_another_protocol_keep_their_encoding() {
        let encoded = |refused| crate::wire::encode(&Greeting::Refused(refused)).unwrap().split_off(4);
        assert_eq!(encoded(Refused::Version { client: Protocol(1, 2), node: Protocol(3, 4) }), [1, 0, 1, 2, 3, 4]);
        assert_eq!(encoded(Mismatch::Older("a".into()).into()), [1, 6, 1, b'a']);
    }

    #[test]
    fn a_layout_refusal_names_both_hashes_and_what_to_do() {
        let text = Refused::Layout(vec![LayoutMismatch { name: "a.b".into(), client: 0xabc, node: 0xdef }]).to_string();
        assert!(text.contains("0000000000000abc") && text.contains("0000000000000def") && text.contains("`a.b`"));
        assert!(text.contains("Build both"));
    }
}
