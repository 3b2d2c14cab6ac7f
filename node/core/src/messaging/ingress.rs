//! The interface between the server and the rest of the node.

use std::sync::Arc;

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::ActorId;
use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_wire::frame::client_id;
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::{NodeName, Owners, TypeLayout};

use super::clients::{Client, Gone};
use super::session::Session;

/// The server's interface for passing client messages to the devices.
pub trait Ingress: Send + Sync + 'static {
    /// Admits whole messages from the front of `batch`, in order, and returns the number of bytes consumed. Stops at a
    /// message that has no room, or whose actor [is elsewhere](Ingress::is_elsewhere). Never blocks.
    ///
    /// The server has validated the messages. They are tells, asks, inspects, broadcasts, keyed messages and requests about producers,
    /// with payloads within the limit. Their sender is the [`client_id`] of the session and the message's number. Their `hlc` is zero or
    /// holds a producer's offset, and is to be stamped here with [`Session::time`]. A message may be a duplicate from an earlier
    /// connection of the same client.
    ///
    /// Each admitted message of an [answered](Kind::is_answered) kind must get exactly one answer, addressed to its sender, through
    /// [`Sessions`](crate::messaging::session::Sessions) or [`Session::answer`].
    fn admit(&self, session: &Arc<Session>, batch: &[u8]) -> usize;

    /// Waits until `admit` may have room again, and returns immediately if it has room now. This need not be exact: the
    /// server also retries after a short delay, so a missed wake-up costs only milliseconds.
    fn room(&self) -> BoxFuture<'_, ()>;

    /// Waits until the node has seen this [`Owners::version`] of the shard table. Otherwise a client that connects
    /// because a device has moved here would be told that its asks are unknown.
    fn knows(&self, _table: u64) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Returns the description of the node that a client's hello is checked against.
    fn about(&self) -> About;

    /// Returns this node's view of which node owns each shard.
    fn owners(&self) -> Owners {
        Owners::default()
    }

    /// Returns whether an actor is on another node. `admit` stops at the first message for such an actor.
    fn is_elsewhere(&self, _to: ActorId) -> bool {
        false
    }

    /// Returns whether the conditions of [`FLAG_WIDE`](ringhold_wire::frame::FLAG_WIDE) hold.
    fn allows_wide_batches(&self) -> bool {
        false
    }

    /// Returns whether the node runs no devices, and so admits only administrators that have sent no messages.
    fn stands_by(&self) -> bool {
        false
    }

    /// Returns whether the certificate with this serial number, without leading zeros, was revoked.
    fn is_revoked(&self, _serial: &[u8]) -> bool {
        false
    }
}

/// The per-client records that the devices keep, so that a client can resume on another connection. The default methods
/// record nothing.
pub trait ClientLedger: Send + Sync + 'static {
    /// Records that a client has a new connection. The client resends on it any message that is still in flight on an
    /// earlier connection, and any ask that [`ClientLedger::attach`] does not answer.
    fn detach(&self, _client: Client, _connection: u64) {}

    /// Starts sending answers to a session's client. `waiting` lists the unanswered asks from earlier connections. Each
    /// must get exactly one answer, like the asks that [`Ingress::admit`] accepts. `first` is the number of the first
    /// message that the client will send.
    fn attach(&self, session: &Arc<Session>, _first: u64, waiting: &mut dyn Iterator<Item = u64>) {
        for number in waiting {
            session.answer(lost(session, number), &[]);
        }
    }

    /// Returns how many of a client's asks are kept by actors that will resume from a checkpoint. The client gets those
    /// answers on a later connection.
    fn kept_asks(&self, _client: u32) -> usize {
        0
    }

    /// Records that a client no longer needs the answers to asks up to this one.
    fn release(&self, _client: u32, _number: u64) {}

    /// Returns the number of the client's message up to which all effects are durable, or as safe as they will ever be.
    /// `taken` is the last accepted message.
    fn covered(&self, _client: u32, taken: u64) -> u64 {
        taken
    }

    /// Requests a checkpoint now, because a client waits for more of its messages to become durable.
    fn hurry(&self) {}

    /// Discards all records of a client.
    fn forget(&self, _gone: Gone) {}
}

/// Returns the error that answers an ask whose real answer is lost.
pub fn lost(session: &Session, number: u64) -> Header {
    let to = client_id(session.number(), number as u32);
    Header::new(Kind::Error, to, ActorId::default(), 0, Hlc(0)).with_reason(Reason::ConnectionLost)
}

/// The cluster that a node belongs to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Home {
    /// The cluster's id.
    pub id: String,
    /// The node's number in its cluster.
    pub number: u32,
}

/// The description that a node gives a client of itself.
#[derive(Clone, Debug)]
pub struct About {
    pub node: NodeName,
    pub home: Home,
    /// The largest payload of a message.
    pub payload_bytes_max: u32,
    pub types: Vec<TypeLayout>,
}
