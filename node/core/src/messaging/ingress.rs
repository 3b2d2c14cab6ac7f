//! The interface between the server and what is behind it: the devices, and what the node knows.

use std::sync::Arc;

use ringhold_kernels::hlc::Hlc;
use ringhold_kernels::id::ActorId;
use ringhold_kernels::message::{self, Header, Kind, Reason};
use ringhold_wire::frame::client_id;
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::{NodeName, Owners, TypeLayout};

use super::clients::{Client, Gone};
use super::session::Session;

/// What is behind the server: the devices and the code that runs them.
pub trait Ingress: Send + Sync + 'static {
    /// Takes messages from the front of `batch` and returns how many bytes it took: whole messages, in order. The rest had no
    /// room, or is for an actor that [is elsewhere](Ingress::is_elsewhere). Never blocks.
    ///
    /// The messages are checked: tells, asks and inspects with payloads within the limit, whose sender is [`client_id`] of the
    /// session and the message's number, and whose `hlc` is zero, to be stamped here with [`Session::time`]. A message may have
    /// come before, on another connection of its client. Each ask or inspect taken is owed exactly one answer, through
    /// [`Sessions`](crate::messaging::session::Sessions) or [`Session::answer`], addressed to that sender.
    fn admit(&self, session: &Arc<Session>, batch: &[u8]) -> usize;

    /// Waits until `admit` may take something again; returns at once if there is room now. It may be wrong: the server also
    /// retries by itself after a moment, so a missed wake-up costs milliseconds.
    fn room(&self) -> BoxFuture<'_, ()>;

    /// Rejects messages for which no time is left: asks are answered with the reason, tells become dead letters. Returns how many
    /// messages were rejected.
    fn refuse(&self, session: &Arc<Session>, batch: &[u8], reason: Reason) -> u64;

    /// Waits until the node knows which node owns which shard as of this [`Owners::version`]. Otherwise a client that connects
    /// because a device is here now would be told that its asks are unknown.
    fn knows(&self, _table: u64) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Returns what a hello is compared with.
    fn about(&self) -> About;

    /// Returns which node owns which shard, as far as this one knows.
    fn owners(&self) -> Owners {
        Owners::default()
    }

    /// Returns whether an actor is on another node. `admit` takes no message for such an actor, and none behind it.
    fn is_elsewhere(&self, _to: ActorId) -> bool {
        false
    }

    /// Returns whether the certificate with this serial number, without leading zeros, was revoked.
    fn is_revoked(&self, _serial: &[u8]) -> bool {
        false
    }
}

/// What the devices record of each client, so that it can resume on another connection. The defaults record nothing.
pub trait ClientLedger: Send + Sync + 'static {
    /// Records that a client has a new connection. Whatever is still to come on an earlier one is resent on the new one, and so
    /// are asks that [`ClientLedger::attach`] does not answer.
    fn detach(&self, _client: Client, _connection: u64) {}

    /// Starts to send a session's client its answers. The asks in `waiting` came on an earlier connection and are unanswered:
    /// each is owed exactly one answer, like those that [`Ingress::admit`] takes. `first` is the first message that will come.
    fn attach(&self, session: &Arc<Session>, _first: u64, waiting: &mut dyn Iterator<Item = u64>) {
        for number in waiting {
            session.answer(lost(session, number), &[]);
        }
    }

    /// Returns how many asks of a client are kept by actors that will be continued from a checkpoint: the client hears of them on a
    /// later connection.
    fn kept_asks(&self, _client: u32) -> usize {
        0
    }

    /// Records that a client no longer needs the answers to asks up to this one.
    fn release(&self, _client: u32, _number: u64) {}

    /// Returns the message of a client up to which all effects are durable, or as safe as they will ever be. `taken` is the last
    /// message that was taken.
    fn covered(&self, _client: u32, taken: u64) -> u64 {
        taken
    }

    /// Requests a checkpoint now, because a client waits for more of its messages to become durable.
    fn hurry(&self) {}

    /// Discards what is known of a client.
    fn forget(&self, _gone: Gone) {}
}

/// Answers the asks of a batch with an error. Returns how many messages the batch has, tells included.
pub fn fail_asks(session: &Session, batch: &[u8], reason: Reason) -> u64 {
    let (mut rest, mut messages) = (batch, 0);
    while let Some((header, _, after)) = message::split_first(rest) {
        rest = after;
        if header.is(Kind::Trace) {
            continue;
        }
        if !header.is(Kind::Tell) {
            session.answer(Header::new(Kind::Error, header.from(), header.to(), 0, Hlc(0)).with_reason(reason), &[]);
        }
        messages += 1;
    }
    messages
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

/// What a node tells a client about itself.
#[derive(Clone, Debug)]
pub struct About {
    pub node: NodeName,
    pub home: Home,
    /// [`payload_bytes_max`](ringhold_kernels::message::payload_bytes_max) of the devices' slots.
    pub payload_bytes_max: u32,
    pub types: Vec<TypeLayout>,
}
