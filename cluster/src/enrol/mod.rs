//! Enrolment: how a new node obtains its certificates.
//!
//! The new node connects to any member with a join token's certificate ([`ringhold_wire::tls::Token`]), opens one
//! stream ([`StreamKind::Enrol`]) and sends the public keys that it has generated. The cluster marks the token as used,
//! and the member responds with certificates for these keys. The member signs them itself if it has the authority's
//! key, and otherwise asks another node to sign them. No private key leaves the new node. The new node receives the
//! authority's private key only if its token grants that, and only from a member that has the key.
//!
//! [`enrol`] is the new node's side, and [`crate::peers::Peers::enrol`] is the cluster's.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quinn::{Connection, Endpoint, SendStream};
use rcgen::{PublicKeyData, SigningKey};
use ringhold_wire::counters::Counters;
use ringhold_wire::network::{BoxFuture, Network};
use ringhold_wire::tls::{
    self, Authority, NODE_NAME, Role, SigningRequest, Token, identity_under, make_key, pem_certificates, span, utc,
};
use ringhold_wire::transport::{self, Lost};
use ringhold_wire::wire::{
    self, Close, ControlError, HANDSHAKE_DEADLINE, Mismatch, PEER_HELLO_BYTES_MAX, Preamble, Protocol, StreamKind,
};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

/// A new node's request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EnrolRequest {
    pub protocol: Protocol,
    /// A raw Ed25519 key.
    pub public_key: [u8; 32],
    /// The signature of [`proof_of`]. It proves that the new node has the private key, and is valid only on this
    /// connection.
    pub proof: Vec<u8>,
    /// The public keys for the machine's other certificates, in hexadecimal.
    pub operator_key: String,
    pub client_key: String,
}

/// `Refused` keeps its position, so that other releases can read it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum EnrolAnswer {
    Refused(EnrolRefused),
    Certified(Certified),
}

/// All fields but the time are PEM.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Certified {
    pub authority: String,
    /// Present only if the token grants it.
    pub authority_key: Option<String>,
    pub node: String,
    pub operator: String,
    pub client: String,
    /// The responding node's clock, in microseconds since the Unix epoch.
    pub now_us: u64,
}

/// The record of an enrolment. Its serial numbers allow the certificates to be revoked if the machine is lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Enrolment {
    pub from: SocketAddr,
    /// The serial number of the join token that was consumed.
    pub token: String,
    pub with_key: bool,
    pub node: Option<String>,
    pub operator: Option<String>,
    pub client: Option<String>,
}

/// Why a node may not join, with the remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum EnrolRefused {
    /// The new node has a newer protocol. This variant keeps its position.
    #[error("{}", .new.explain_refusal("the new node", *.node))]
    Version { new: Protocol, node: Protocol },
    #[error("the presented certificate is not a join token's. Create a token with `ringhold cluster token`")]
    NotAToken,
    #[error("the node is stopping. Use another")]
    Stopping,
    #[error("the join token was not accepted: {0}")]
    NotAccepted(String),
    #[error(
        "the node cannot issue certificates: {0}. Where the authority is your own, have it issue the new node's \
         certificate, with the name `{NODE_NAME}`, and configure that (`[tls]`): no token is needed then"
    )]
    NoAuthority(String),
    /// The new node has an older protocol, or its request is invalid. This variant keeps its position.
    #[error("{0}")]
    Request(String),
    #[error("the node is not part of a cluster: there is nothing to join. Use the address of one that is")]
    Alone,
    /// All times are in seconds since the Unix epoch. `now_s` is the responding node's clock.
    #[error(
        "the join token is valid from {} to {}, and the clock of the node that was asked says {}. Create another \
         with `ringhold cluster token`",
        utc(*.not_before_s), utc(*.not_after_s), utc(*.now_s)
    )]
    OutOfTime { now_s: u64, not_before_s: u64, not_after_s: u64 },
}

impl From<Mismatch> for EnrolRefused {
    fn from(mismatch: Mismatch) -> EnrolRefused {
        match mismatch {
            Mismatch::Older(text) => EnrolRefused::Request(text),
            Mismatch::Newer(new) => EnrolRefused::Version { new, node: Protocol::OWN },
        }
    }
}

impl EnrolRefused {
    /// Returns whether every node of the cluster would give the same answer.
    fn is_final(&self) -> bool {
        match self {
            EnrolRefused::Version { .. } | EnrolRefused::NotAToken => true,
            EnrolRefused::NotAccepted(_) | EnrolRefused::Request(_) | EnrolRefused::OutOfTime { .. } => true,
            EnrolRefused::NoAuthority(_) | EnrolRefused::Alone | EnrolRefused::Stopping => false,
        }
    }
}

/// How a directory got its certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The node at this address issued them.
    Enrolled { by: String },
    /// The directory already contained certificates from the token's authority. The token was not used.
    Before,
}

/// Why an enrolment failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Tls(#[from] tls::Error),
    #[error(
        "{} has certificates of another authority than the token's: the node belongs to another cluster. Use another \
         data directory",
        folder.display()
    )]
    AnotherAuthority { folder: PathBuf },
    #[error("{} is not empty and holds no authority's certificate (`ca.pem`). Empty it, or use another", folder.display())]
    NotEmpty { folder: PathBuf },
    #[error("cannot access {}: {source}. Run as the user that owns it", folder.display())]
    Folder { folder: PathBuf, source: io::Error },
    #[error("the node at {address} refused to let this one join: {refused}")]
    Refused { address: String, refused: EnrolRefused },
    #[error(
        "the join token is not valid by the clock of the node at {address}, which differs from this machine's: that one says \
         {}, this one {}, {} apart. Set the clock that is wrong, and try again",
        utc(*.there_s), utc(*.here_s), span(.there_s.abs_diff(*.here_s))
    )]
    Clocks { address: String, there_s: u64, here_s: u64 },
    #[error("no node of the cluster could be reached: {}", tried.join("; "))]
    Unreachable { tried: Vec<String> },
    #[error(
        "the connection to the node at {address} was lost after the request ({why}). The token may already be used: if it \
         is refused now, create another"
    )]
    Lost { address: String, why: String },
    #[error("the node at {address} answered with unusable certificates: {why}")]
    Answer { address: String, why: String },
}

/// Obtains certificates from the token's authority for this node, and for operators and clients on this machine, and
/// stores either all or none of them in `folder`. Connects to all `host:port` addresses concurrently, and asks the
/// nodes one at a time in the order in which they respond.
///
/// This is idempotent: a directory that already contains certificates from that authority is left unchanged.
pub fn enrol<'a>(
    network: &'a Arc<dyn Network>,
    token: &'a Token,
    addresses: &'a [String],
    folder: &'a Path,
) -> BoxFuture<'a, Result<Outcome, Error>> {
    Box::pin(async move {
        if is_enrolled(network, token, folder)? {
            return Ok(Outcome::Before);
        }
        let here_s = || network.wall_us() / 1_000_000;
        let mut tried = Vec::new();
        let mut refused = None;
        // An unresponsive address does not delay the others.
        let mut connecting: FuturesUnordered<_> =
            addresses.iter().map(|address| connect(network, token, address)).collect();
        while let Some((address, connected)) = connecting.next().await {
            let connection = match connected {
                Ok(connection) => connection,
                Err(why) => {
                    tracing::warn!("no certificates from {address}: {why}");
                    tried.push(format!("{address}: {why}"));
                    continue;
                }
            };
            // One at a time: two addresses of the same cluster would use the token twice.
            match ask(network, address, &connection.connection).await {
                Ok(made) => {
                    warn_of_clocks(made.answer.now_us / 1_000_000, here_s());
                    store(network, token, address, made, folder)?;
                    return Ok(Outcome::Enrolled { by: address.into() });
                }
                Err(Failed::NotAsked(why)) => tried.push(format!("{address}: {why}")),
                Err(Failed::Asked(error)) => match &error {
                    // Try the other nodes: their clocks may be right.
                    Error::Refused { refused: EnrolRefused::OutOfTime { now_s, .. }, .. }
                        if now_s.abs_diff(here_s()) > CLOCKS_APART_S =>
                    {
                        refused = Some(Error::Clocks { address: address.into(), there_s: *now_s, here_s: here_s() });
                    }
                    Error::Refused { refused: why, .. } if !why.is_final() => refused = Some(error),
                    _ => return Err(error),
                },
            }
        }
        // Only the members' clocks decide whether the token has expired, but the local check may explain why all
        // attempts failed.
        tried.extend(token.check(&**network).err().map(|why| format!("by this machine's clock, {why}")));
        Err(refused.unwrap_or(Error::Unreachable { tried }))
    })
}

/// The largest difference between two clocks that still count as synchronised.
const CLOCKS_APART_S: u64 = 60;

/// Warns if this machine's clock and the responding node's differ by more than [`CLOCKS_APART_S`].
fn warn_of_clocks(there_s: u64, here_s: u64) {
    if there_s.abs_diff(here_s) > CLOCKS_APART_S {
        let apart = span(there_s.abs_diff(here_s));
        let ahead = if here_s > there_s { "ahead of" } else { "behind" };
        tracing::warn!(
            "this machine's clock is {apart} {ahead} that of the node that let this one join: set the wrong one"
        );
    }
}

/// Returns whether the directory already contains certificates from the token's authority. Fails if it contains
/// anything else.
fn is_enrolled(network: &Arc<dyn Network>, token: &Token, folder: &Path) -> Result<bool, Error> {
    let ca = folder.join("ca.pem");
    if ca.exists() {
        let pem = fs::read_to_string(&ca).map_err(|source| Error::Folder { folder: folder.into(), source })?;
        if !pem_certificates(&pem, &ca)?.iter().any(|certificate| **certificate == *token.authority()) {
            return Err(Error::AnotherAuthority { folder: folder.into() });
        }
        Authority::open_or_create(folder, &**network)?;
        return Ok(true);
    }
    match fs::read_dir(folder).map(|mut entries| entries.next().is_some()) {
        Ok(false) => Ok(false),
        Ok(true) => Err(Error::NotEmpty { folder: folder.into() }),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(source) => Err(Error::Folder { folder: folder.into(), source }),
    }
}

/// Why an address yielded no certificates.
enum Failed {
    /// The request was not sent: the token is unused.
    NotAsked(String),
    Asked(Error),
}

/// The locally generated private keys, as PEM, and the member's response.
struct NewKeys {
    node: String,
    operator: String,
    client: String,
    answer: Certified,
}

/// A connection with a join token, and the endpoint that it needs.
struct Reached {
    connection: Connection,
    _endpoint: Endpoint,
}

/// Connects to a node with the token. Tries all addresses that the name resolves to at once.
async fn connect<'a>(
    network: &Arc<dyn Network>,
    token: &Token,
    address: &'a str,
) -> (&'a str, Result<Reached, String>) {
    let connected = async {
        let sockets = network.resolve(address).await.map_err(|e| format!("it cannot be resolved ({e})"))?;
        let mut connecting: FuturesUnordered<_> =
            sockets.into_iter().map(|to| connect_to(network, token, to)).collect();
        let mut failed = Vec::new();
        while let Some(connected) = connecting.next().await {
            match connected {
                Ok(reached) => return Ok(reached),
                Err(why) => failed.push(why),
            }
        }
        Err(failed.join(", "))
    };
    (address, connected.await)
}

async fn connect_to(network: &Arc<dyn Network>, token: &Token, to: SocketAddr) -> Result<Reached, String> {
    let failed = |why: String| format!("{why} ({to})");
    let config = transport::client_config(network, &token.identity()).map_err(|e| failed(e.to_string()))?;
    let endpoint = transport::client_endpoint(network, to).map_err(|e| failed(e.to_string()))?;
    let connecting = endpoint.connect_with(config, to, NODE_NAME).map_err(|e| failed(e.to_string()))?;
    match timeout(HANDSHAKE_DEADLINE, connecting).await {
        Ok(Ok(connection)) => Ok(Reached { connection, _endpoint: endpoint }),
        Ok(Err(e)) => Err(failed(lost(&Lost::of(&e)))),
        Err(_) => Err(failed(format!("nothing answered within {} s", HANDSHAKE_DEADLINE.as_secs()))),
    }
}

/// Requests certificates on a connection.
async fn ask(network: &Arc<dyn Network>, address: &str, connection: &Connection) -> Result<NewKeys, Failed> {
    let not_asked = |why: String| Failed::NotAsked(why);
    let tls = |e: tls::Error| Failed::Asked(e.into());
    let key = make_key(&**network).map_err(tls)?;
    let (operator, operator_key) = SigningRequest::of_role(Role::Operator, &**network).map_err(tls)?;
    let (client, client_key) = SigningRequest::of_role(Role::Client, &**network).map_err(tls)?;
    let answer =
        match timeout(ANSWER_DEADLINE, exchange(connection, &key, operator.public_key, client.public_key)).await {
            Ok(answer) => answer.map_err(|e| match connection.close_reason().map(|reason| Lost::of(&reason)) {
                // The request did not arrive: in TLS 1.3 this side may send before the peer has refused its certificate
                // (RFC 8446 §4.4.2).
                Some(reason) if reason.is_final() => not_asked(lost(&reason)),
                reason => {
                    let why = reason.map_or(e.to_string(), |reason| lost(&reason));
                    Failed::Asked(Error::Lost { address: address.into(), why })
                }
            })?,
            Err(_) => {
                let why = format!("no answer came within {} s", ANSWER_DEADLINE.as_secs());
                return Err(Failed::Asked(Error::Lost { address: address.into(), why }));
            }
        };
    connection.close(wire::Close::Done.code(), b"");
    match answer {
        EnrolAnswer::Certified(answer) => {
            Ok(NewKeys { node: key.serialize_pem(), operator: operator_key, client: client_key, answer })
        }
        EnrolAnswer::Refused(refused) => Err(Failed::Asked(Error::Refused { address: address.into(), refused })),
    }
}

/// The timeout for the response. The cluster must commit the use of the token within this time.
const ANSWER_DEADLINE: std::time::Duration = std::time::Duration::from_secs(30);

/// Describes a lost connection to the operator of the new node.
fn lost(lost: &Lost) -> String {
    match lost {
        Lost::CertificateRefused(why) => format!("it does not accept the token: {why}"),
        Lost::CertificateOutOfTime => format!("it does not accept the token: {}", transport::EXPIRED_THERE),
        Lost::PeerCertificate(why) | Lost::PeerCertificateOutOfTime(why) => {
            format!("it is not of the token's cluster: {why}")
        }
        lost => lost.to_string(),
    }
}

async fn exchange(
    connection: &Connection,
    key: &rcgen::KeyPair,
    operator_key: String,
    client_key: String,
) -> Result<EnrolAnswer, ControlError> {
    let public_key = <[u8; 32]>::try_from(key.der_bytes()).expect("an Ed25519 key has 32 bytes");
    let signed = key.sign(&proof_of(connection, &public_key)).map_err(|e| ControlError::Encode(e.to_string()))?;
    let request = EnrolRequest { protocol: Protocol::OWN, public_key, proof: signed, operator_key, client_key };
    let (mut send, mut recv) = connection.open_bi().await?;
    let request = [&Preamble::new(StreamKind::Enrol).to_bytes()[..], &wire::encode(&request)?].concat();
    send.write_all(&request).await.map_err(|_| ControlError::Reset)?;
    let _ = send.finish();
    wire::receive(&mut recv, PEER_HELLO_BYTES_MAX).await
}

/// Tells a node why it may not join, and closes its connection.
pub async fn refuse(connection: &Connection, send: SendStream, refused: EnrolRefused, counters: &Counters) {
    let (text, address) = (refused.to_string(), connection.remote_address());
    if let Some(left_out) = counters.lines.newcomers.admit(address.ip()) {
        tracing::warn!(%address, left_out, "a node was refused enrolment: {text}");
    }
    answer(connection, send, EnrolAnswer::Refused(refused), counters).await;
    connection.close(Close::Refused.code(), text.as_bytes());
}

pub(crate) async fn answer(connection: &Connection, mut send: SendStream, answer: EnrolAnswer, counters: &Counters) {
    let address = connection.remote_address();
    if !wire::send_last(&mut send, &answer).await
        && let Some(left_out) = counters.lines.newcomers.admit(address.ip())
    {
        tracing::warn!(%address, left_out, "a node that asked to join did not read the answer");
    }
}

/// Returns the bytes to sign, which are unique to this connection (RFC 5705).
pub(crate) fn proof_of(connection: &Connection, public_key: &[u8; 32]) -> [u8; 32] {
    let mut exported = [0; 32];
    let exporting = connection.export_keying_material(&mut exported, b"EXPORTER-ringhold-enrolment", public_key);
    exporting.expect("a connected TLS 1.3 session can export 32 bytes");
    exported
}

/// Checks the certificates, then writes them and their keys to the directory.
fn store(network: &Arc<dyn Network>, token: &Token, address: &str, made: NewKeys, folder: &Path) -> Result<(), Error> {
    let unusable = |why: String| Error::Answer { address: address.into(), why };
    let issued = |certificate: String, key: String| tls::Issued { certificate, key };
    let Certified { authority, authority_key, node, operator, client, .. } = made.answer;
    let pairs = [
        (Role::Node, issued(node, made.node)),
        (Role::Operator, issued(operator, made.operator)),
        (Role::Client, issued(client, made.client)),
    ];
    let all = pem_certificates(&authority, Path::new("ca.pem")).map_err(|e| unusable(e.to_string()))?;
    if !all.iter().any(|certificate| **certificate == *token.authority()) {
        return Err(unusable("another authority than the token's issued them".into()));
    }
    for (role, pair) in &pairs {
        identity_under(&authority, folder, pair, *role, &**network).map_err(|e| unusable(e.to_string()))?;
    }
    if let Some(parent) = folder.parent() {
        fs::create_dir_all(parent).map_err(|source| Error::Folder { folder: parent.into(), source })?;
    }
    Ok(tls::write_folder(folder, &authority, authority_key.as_deref(), &pairs, &**network)?)
}

#[cfg(test)]
mod tests;
