//! The client's errors. Each has a [`Code`], by which programs classify it.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringhold_actor::message::Reason;
use ringhold_wire::tls;
use ringhold_wire::transport::{self, Lost};
use ringhold_wire::wire::{Code, Detail, Failed, Refused};

use super::text::failure_text;

/// Why a client operation failed. The message is for people: programs use [`Error::code`].
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The options contain no address.
    #[error("no address to connect to was given: name a node as HOST:PORT")]
    NoAddress,
    /// An address cannot be resolved.
    #[error("cannot find `{address}`: {detail}. Write it as HOST:PORT, and check the name")]
    Resolve {
        /// The address, as it was given.
        address: String,
        /// The resolver's error.
        detail: String,
    },
    /// The client cannot load its certificates or open a socket.
    #[error("cannot set up a connection: {0}")]
    Setup(String),
    /// No node answers at an address.
    #[error("cannot reach a node at {address}: {detail}. Is it running there, and is UDP allowed?")]
    Unreachable {
        /// The node's address.
        address: String,
        /// Why the attempt failed.
        detail: String,
    },
    /// No node answers at any of several addresses.
    #[error("cannot reach a node at any of {} addresses: {}. Is one running there, and is UDP allowed?", tried.len(), each(tried))]
    NoneAnswers {
        /// Each address, and why it failed.
        tried: Vec<(String, String)>,
    },
    /// The client presented no certificate.
    #[error(
        "the node at {address} requires a certificate signed by its authority, and this client presents none. \
         The node created one when it first started: pass `client.pem` and `client.key` from `tls` in its data directory \
         (on the command line, with --tls), or have its authority issue one"
    )]
    CertificateRequired {
        /// The node's address.
        address: String,
    },
    /// The node does not accept the client's certificate.
    #[error(
        "the node at {address} refused this client's certificate {}: {why}. Use one signed by the node's authority: \
         `client.pem` and `client.key` from `tls` in its data directory",
        certificate.display()
    )]
    CertificateRefused {
        /// The node's address.
        address: String,
        /// The file of the client's certificate.
        certificate: PathBuf,
        /// The reason that TLS gives.
        why: &'static str,
    },
    /// The client does not accept the node's certificate.
    #[error("cannot trust the node at {address}: {why}")]
    ForeignNode {
        /// The node's address.
        address: String,
        /// The file of the authority that the client trusts.
        ca: PathBuf,
        /// The cause and the remedy.
        why: String,
    },
    /// The server speaks another protocol.
    #[error("the server at {address} is not a Ringhold node of this release: check the port and the versions")]
    NotRinghold {
        /// The server's address.
        address: String,
    },
    /// The handshake with a node was refused.
    #[error("{}", refused_text(address, refused))]
    Refused {
        /// The node's address.
        address: String,
        /// The reason.
        refused: Refused,
    },
    /// The connection was lost during an operation.
    #[error(
        "the connection to {address} was lost while waiting for {doing}: {lost}{}. The client reconnects automatically",
        unconfirmed_text(*unconfirmed)
    )]
    ConnectionLost {
        /// The node's address.
        address: String,
        /// The operation, for people.
        doing: &'static str,
        /// Why the connection was lost.
        lost: Lost,
        /// The number of tells that may not have arrived.
        unconfirmed: u64,
    },
    /// A node accepts no messages: see [`Options::stuck_after`](super::Options::stuck_after).
    #[error(
        "the node at {address} has accepted or committed nothing for {} s. Earlier messages are kept, and are sent as soon as possible. {why}",
        waited.as_secs()
    )]
    Stuck {
        /// The node's address.
        address: String,
        /// How long the client has waited.
        waited: Duration,
        /// The likely cause.
        why: String,
    },
    /// The client was closed.
    #[error("the client was closed")]
    Closed,
    /// The client's options do not list an actor type.
    #[error(
        "the actor type `{name}` is not registered with this client, so its layout was not compared with the node's: \
         add `.with::<…::Actor>()` of its module to the client's options"
    )]
    NotRegistered {
        /// The name of the type.
        name: &'static str,
    },
    /// The node does not have an actor type.
    #[error("the node has no actor type `{name}`; it has {}", list(known))]
    UnknownType {
        /// The name of the type.
        name: String,
        /// The node's types.
        known: Vec<String>,
    },
    /// A message is larger than the node allows.
    #[error("a message has {len} bytes, and the limit is {max}: send less")]
    TooLarge {
        /// The size of the message, in bytes.
        len: usize,
        /// The node's limit, in bytes.
        max: usize,
    },
    /// A request was refused or has failed. [`Failed::code`] tells why.
    #[error("{0}")]
    Failed(Failed),
    /// A request was not answered in time.
    #[error("the node gave no answer within {} ms to a request for {doing}", waited.as_millis())]
    Timeout {
        /// The request, for people.
        doing: &'static str,
        /// How long the client has waited.
        waited: Duration,
    },
    /// The node's answer violates the protocol.
    #[error("the node at {address} broke the protocol: {detail}. Use a client and a node of the same release")]
    Protocol {
        /// The node's address.
        address: String,
        /// The violation.
        detail: String,
    },
}

fn refused_text(address: &str, refused: &Refused) -> String {
    match refused {
        Refused::Starting(_) => format!("no client can use the node at {address} yet: {refused}"),
        Refused::ReplacedCluster { .. } => format!("cannot use the node at {address}: {refused}"),
        _ => format!("the node at {address} refused this client: {refused}"),
    }
}

fn unconfirmed_text(count: u64) -> String {
    match count {
        0 => String::new(),
        n => format!("; up to {n} tells were in flight and may or may not have arrived"),
    }
}

fn list(names: &[String]) -> String {
    if names.is_empty() { "none".into() } else { format!("`{}`", names.join("`, `")) }
}

/// Lists addresses with what went wrong at each.
pub fn each(tried: &[(String, String)]) -> String {
    let tried: Vec<String> = tried.iter().map(|(address, why)| format!("{address} ({why})")).collect();
    tried.join(", ")
}

impl Error {
    /// Returns the cause, for programs. It also determines the Python exception, the HTTP status and the exit code.
    pub fn code(&self) -> Code {
        match self {
            Error::NoAddress | Error::NotRegistered { .. } => Code::ClientOptions,
            Error::Resolve { .. } => Code::UnknownAddress,
            Error::Setup(_) => Code::ClientSetup,
            Error::Unreachable { .. } | Error::NoneAnswers { .. } => Code::NoConnection,
            Error::CertificateRequired { .. } | Error::CertificateRefused { .. } | Error::ForeignNode { .. } => {
                Code::Certificate
            }
            Error::NotRinghold { .. } => Code::Incompatible,
            Error::Refused { refused, .. } => refused.code(),
            Error::ConnectionLost { .. } | Error::Stuck { .. } => Code::Interrupted,
            Error::Closed => Code::ClientClosed,
            Error::UnknownType { .. } => Code::UnknownType,
            Error::TooLarge { .. } => Code::TooLarge,
            Error::Failed(failed) => failed.code(),
            Error::Timeout { .. } => Code::DeadlineExceeded,
            Error::Protocol { .. } => Code::Protocol,
        }
    }

    /// Returns whether reconnecting or waiting for the connection cannot help. This is true of every [`Error::Failed`], because
    /// the node has answered: [`Code::retry`] tells whether such a request may be repeated.
    pub fn is_final(&self) -> bool {
        match self {
            Error::Refused { refused, .. } => !refused.code().is_retry_safe(),
            Error::CertificateRequired { .. }
            | Error::CertificateRefused { .. }
            | Error::ForeignNode { .. }
            | Error::NotRinghold { .. }
            | Error::Protocol { .. }
            | Error::NoAddress
            | Error::Setup(_)
            | Error::Closed
            | Error::NotRegistered { .. }
            | Error::UnknownType { .. }
            | Error::TooLarge { .. }
            | Error::Failed(_) => true,
            Error::Resolve { .. }
            | Error::Unreachable { .. }
            | Error::NoneAnswers { .. }
            | Error::Stuck { .. }
            | Error::ConnectionLost { .. }
            | Error::Timeout { .. } => false,
        }
    }

    /// Returns whether a request that is safe to repeat may succeed later.
    #[doc(hidden)]
    pub fn is_transient(&self) -> bool {
        !self.is_final() || self.code().is_retry_safe() || self.code() == Code::OutcomeUnknown
    }

    /// Returns whether the node belongs to a cluster that `cluster recover` has replaced. The client keeps trying its other
    /// addresses.
    pub fn is_replaced_cluster(&self) -> bool {
        self.code() == Code::ReplacedCluster
    }

    /// Returns the error for a call that has already sent some messages. Repeating the call would repeat those.
    pub(super) fn after_sending(self) -> Error {
        if !self.code().is_retry_safe() {
            return self;
        }
        Error::Failed(Failed::new(Code::Interrupted, format!("some messages were sent, but {self}")))
    }

    pub(super) fn replaced_cluster(address: &str, cluster: &str, by: &str) -> Error {
        let refused = Refused::ReplacedCluster { cluster: cluster.into(), by: by.into() };
        Error::Refused { address: address.into(), refused }
    }

    pub(super) fn foreign_node(address: String, ca: &Path, why: &str) -> Error {
        let why = format!(
            "the authority {} does not vouch for its certificate: {why}. Either it is another cluster's node, or this client \
             was given the wrong `ca.pem`: use the one beside the node's certificate",
            ca.display()
        );
        Error::ForeignNode { address, ca: ca.into(), why }
    }

    pub(super) fn expired_node(address: String, ca: &Path, why: &str) -> Error {
        let why = format!("its certificate is not valid now: {why}. {}", tls::RENEW_NODE);
        Error::ForeignNode { address, ca: ca.into(), why }
    }

    pub(super) fn resolve(address: &str, error: &io::Error) -> Error {
        Error::Resolve { address: address.into(), detail: error.to_string() }
    }
}

impl From<transport::Error> for Error {
    fn from(error: transport::Error) -> Error {
        Error::Setup(error.to_string())
    }
}

impl From<ringhold_wire::tls::Error> for Error {
    fn from(error: ringhold_wire::tls::Error) -> Error {
        Error::Setup(error.to_string())
    }
}

/// Why an ask got no reply.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AskError {
    /// The node or the actor's device gives the reason.
    #[error("{actor} did not reply: {}", failure_text(*.reason, .text))]
    NotHandled {
        /// The actor's name.
        actor: String,
        /// Why it did not reply.
        reason: Reason,
        /// Further details; may be empty. Programs use [`AskError::detail`].
        text: String,
    },
    /// No reply arrived in time.
    #[error(
        "{actor} did not reply within {} ms. The message may still be handled{}",
        waited.as_millis(),
        cause.as_ref().map(|cause| format!(". {cause}")).unwrap_or_default()
    )]
    Deadline {
        /// The actor's name.
        actor: String,
        /// How long the client has waited.
        waited: Duration,
        /// See [`Client::cause_of_delay`](super::Client::cause_of_delay).
        cause: Option<String>,
    },
    /// The connection was lost, and the node no longer knows the outcome.
    #[error(
        "the connection was lost before {actor} replied. The message may or may not have been handled: ask again only \
         if handling it twice does no harm"
    )]
    ConnectionLost {
        /// The actor's name.
        actor: String,
    },
    /// The reply cannot be decoded.
    #[error(
        "the reply of {actor} ({bytes} bytes) does not match its type: the node does not use the layout that it announced"
    )]
    Reply {
        /// The actor's name.
        actor: String,
        /// The size of the reply.
        bytes: usize,
    },
    /// The message was never sent, or was refused because of its idempotency key.
    #[error(transparent)]
    NotSent(#[from] Error),
}

impl AskError {
    /// Returns the cause, for programs.
    pub fn code(&self) -> Code {
        match self {
            // A device that stops also fails asks that it has admitted, and may handle them after its next start.
            AskError::NotHandled { reason: Reason::Stopping | Reason::Unreachable, .. } => Code::ConnectionLost,
            AskError::NotHandled { reason: Reason::NoDevice, .. } => Code::DeviceStopped,
            AskError::NotHandled { reason, .. } => Code::from(*reason),
            AskError::Deadline { .. } => Code::DeadlineExceeded,
            AskError::ConnectionLost { .. } => Code::ConnectionLost,
            AskError::Reply { .. } => Code::Protocol,
            AskError::NotSent(error) => error.code(),
        }
    }

    /// Returns the line and the cause of a fault, and the actor at which a forwarded ask has failed.
    pub fn detail(&self) -> Detail {
        match self {
            AskError::NotHandled { text, .. } => Detail::parse(text),
            _ => Detail::default(),
        }
    }

    /// Returns the reason code that devices and nodes use, if there is one.
    pub fn reason(&self) -> Option<Reason> {
        match self {
            AskError::NotHandled { reason, .. } => Some(*reason),
            AskError::Deadline { .. } => Some(Reason::DeadlineExceeded),
            AskError::ConnectionLost { .. } => Some(Reason::ConnectionLost),
            AskError::Reply { .. } | AskError::NotSent(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ask_that_a_stopping_device_fails_is_not_safe_to_retry() {
        for reason in [Reason::Stopping, Reason::NoDevice, Reason::Unreachable] {
            let ask = AskError::NotHandled { actor: "a".into(), reason, text: String::new() };
            assert!(!ask.code().is_retry_safe() && ask.code().http_status() == 504, "{reason:?}");
            assert_eq!(ask.code().exit_code(), Code::from(reason).exit_code());
            assert!(Error::Failed(Failed::new(reason, "")).code().is_retry_safe(), "{reason:?}");
        }
    }

    #[test]
    fn a_replaced_cluster_is_recognised_by_its_code_and_not_by_its_text() {
        let replaced = Error::replaced_cluster("a:1", "old", "new");
        assert!(replaced.is_replaced_cluster() && !replaced.is_final());
        assert!(!Error::Unreachable { address: "a:1".into(), detail: replaced.to_string() }.is_replaced_cluster());
    }

    #[test]
    fn an_expired_certificate_is_not_called_that_of_another_cluster() {
        let ca = Path::new("ca.pem");
        let expired = Error::expired_node("a:1".into(), ca, "it expired at 2026-01-01 00:00:00 UTC").to_string();
        assert!(
            expired.contains("the node at a:1") && expired.contains("cluster certificate --role node"),
            "{expired}"
        );
        assert!(!expired.contains("another cluster"), "{expired}");
        let foreign = Error::foreign_node("a:1".into(), ca, "another authority signed it");
        assert!(foreign.to_string().contains("another cluster's node"));
    }
}
