//! A client's outgoing messages: how they are numbered, and which link carries each.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{Recipient, TypeId};
use ringhold_actor::message::Kind;
use ringhold_wire::frame::ClientMessage;
use ringhold_wire::trace::TRACE_BYTES;
use ringhold_wire::wire::{self, Denied, Failed, Owners, Welcome};

use super::asks::Asks;
use super::delivery::Refusals;
use super::every::Broadcasts;
use super::link::Link;
use super::routes::{LinkMessages, RouteChange, Routes, Unsent, deal_out};
use super::traces::CallerTrace;
use super::{Error, OUTBOX_BYTES_MAX};

/// See the module's documentation.
pub(super) struct Outbox {
    /// The number of messages ever pushed, to any node.
    pub pushed: u64,
    /// How many of them are trace markers for the following message.
    pub traces: u64,
    /// The types of the grade `fast`, according to the latest welcome.
    fast_types: Vec<TypeId>,
    /// The number of the last tell to any other type. A flush waits until it is durable.
    pub last_committed_tell: u64,
    pub routes: Routes,
    /// Indexed by the routes' link numbers.
    pub links: Vec<Out>,
    /// How many links are driven.
    pub live: usize,
    /// The batch size at which messages leave without delay; [`u64::MAX`] unless messages are
    /// [gathered](super::Client::gather).
    pub gathered: u64,
    /// Why nothing can be sent any more.
    pub failed: Option<Error>,
    /// The error to report while no link is connected and only nodes of a replaced cluster answer.
    pub replaced: Option<Error>,
    /// The refused tells of the latest [delivery](super::delivery).
    pub refusals: Option<Refusals>,
    pub broadcasts: Broadcasts,
}

/// A link as seen by senders.
pub(super) struct Out {
    pub unsent: Unsent,
    pub asks_max: u32,
    /// The link takes no more messages.
    pub over: bool,
    payload_bytes_max: usize,
    /// The size up to which a message needs no further check; -1 if every message needs one.
    unchecked_bytes_max: i64,
    /// Types that this client was built with and the node does not have.
    unknown: Vec<(TypeId, String)>,
    known: Vec<String>,
    /// Why this client may not send messages, if that is so.
    denied: Option<Denied>,
    pub link: Arc<Link>,
}

impl Out {
    fn new(link: Arc<Link>) -> Out {
        Out {
            unsent: Unsent::default(),
            asks_max: wire::ASKS_MAX,
            over: false,
            payload_bytes_max: 0,
            unchecked_bytes_max: -1,
            unknown: Vec::new(),
            known: Vec::new(),
            denied: None,
            link,
        }
    }

    /// Creates a link to a node that is not known yet, assuming that it is like another node.
    fn like(other: &Out, link: Arc<Link>) -> Out {
        Out {
            asks_max: other.asks_max,
            payload_bytes_max: other.payload_bytes_max,
            unchecked_bytes_max: other.unchecked_bytes_max,
            unknown: other.unknown.clone(),
            known: other.known.clone(),
            denied: other.denied,
            ..Out::new(link)
        }
    }

    /// Records the limits and types in a node's welcome.
    pub fn learn(&mut self, welcome: &Welcome) {
        self.asks_max = welcome.asks_max.min(wire::ASKS_MAX);
        self.payload_bytes_max = welcome.payload_bytes_max as usize;
        self.unknown = welcome.unknown_types.iter().map(|name| (TypeId::of(name), name.clone())).collect();
        self.known = welcome.types.clone();
        let is_checked = !self.unknown.is_empty() || self.denied.is_some();
        self.unchecked_bytes_max = if is_checked { -1 } else { i64::from(welcome.payload_bytes_max) };
    }

    /// Marks that the link takes no more messages.
    pub fn end(&mut self) {
        self.over = true;
        self.unchecked_bytes_max = -1;
    }
}

impl Outbox {
    /// Pushes a tell or an ask of this size on a link; its number is then `pushed`. Returns whether to wake the link's writer.
    #[inline(always)]
    pub fn push(
        &mut self,
        index: usize,
        (to, size): (Recipient, usize),
        kind: Kind,
        heard: Hlc,
        said: CallerTrace,
        write: impl FnOnce(&mut [u8]),
    ) -> bool {
        let first = self.links[index].unsent.frames.is_empty();
        let number = self.begin(index, to, said);
        self.pushed = number;
        let unsent = &mut self.links[index].unsent;
        unsent.frames.push_packed(&ClientMessage { number, heard, to, len: size as u32, kind }, write);
        if !kind.is_one_way() {
            unsent.last_ask = number;
        } else {
            unsent.tells += 1;
            unsent.last_tell = number;
            self.note_tell(to.type_id);
        }
        first || self.has_gathered(index, number)
    }

    /// Records that the last pushed message is a tell to this type.
    #[inline(always)]
    pub fn note_tell(&mut self, to: TypeId) {
        if self.is_committed(to) {
            self.last_committed_tell = self.pushed;
        }
    }

    #[inline(always)]
    pub fn is_committed(&self, of: TypeId) -> bool {
        self.fast_types.iter().all(|fast| *fast != of)
    }

    pub fn has_fast_types(&self) -> bool {
        !self.fast_types.is_empty()
    }

    /// Like [`Outbox::push`], for a producer's tell.
    #[inline(always)]
    pub fn push_produced(
        &mut self,
        index: usize,
        to: (Recipient, usize),
        offset: u64,
        write: impl FnOnce(&mut [u8]),
    ) -> bool {
        let heard = ClientMessage::heard_for_offset(self.pushed + 1, offset);
        self.push(index, to, Kind::Produced, heard, CallerTrace::Nothing, write)
    }

    /// Pushes a trace marker if the next message is traced. Returns that message's number.
    #[inline(always)]
    fn begin(&mut self, index: usize, to: Recipient, said: CallerTrace) -> u64 {
        let number = self.pushed + 1;
        let unsent = &mut self.links[index].unsent;
        if unsent.frames.is_empty() {
            unsent.first = number;
        }
        match said {
            CallerTrace::Nothing => number,
            said => self.say(index, to, said, number),
        }
    }

    #[cold]
    fn say(&mut self, index: usize, to: Recipient, said: CallerTrace, number: u64) -> u64 {
        let out = &mut self.links[index];
        out.unsent.decides = true;
        let CallerTrace::Recorded(context) = said else { return number };
        let message = ClientMessage { number, heard: Hlc(0), to, len: TRACE_BYTES as u32, kind: Kind::Trace };
        out.unsent.frames.push_packed(&message, |payload| payload.copy_from_slice(&context.to_bytes()));
        self.traces += 1;
        number + 1
    }

    /// Creates the outbox of a client with one link, whose node sent this welcome.
    pub fn new(welcome: &Welcome, link: Arc<Link>, denied: Option<Denied>) -> Outbox {
        let mut first = Out { denied, ..Out::new(link) };
        first.learn(welcome);
        Outbox {
            pushed: 0,
            traces: 0,
            fast_types: fast_types(welcome),
            last_committed_tell: 0,
            routes: Routes::new(welcome.number),
            links: vec![first],
            live: 1,
            gathered: u64::MAX,
            failed: None,
            replaced: None,
            refusals: None,
            broadcasts: Broadcasts::default(),
        }
    }

    /// Records that a link has connected, and whether this client may send messages; its certificate may have changed.
    /// The permission also applies to links without a connection: a link on which nothing may be sent would never
    /// connect.
    pub fn joined(&mut self, index: usize, welcome: &Welcome, denied: Option<Denied>) {
        for out in self.links.iter_mut().filter(|out| out.link.index == index || out.link.connection().is_none()) {
            out.denied = denied;
            if denied.is_some() {
                out.unchecked_bytes_max = -1;
            }
        }
        self.links[index].learn(welcome);
        let before = std::mem::replace(&mut self.fast_types, fast_types(welcome));
        // The retained tells may be for a type that has become `committed`.
        if before.iter().any(|of| self.is_committed(*of)) {
            self.last_committed_tell = self.pushed;
        }
        self.replaced = None;
    }

    /// Marks that nothing can be sent any more.
    pub fn fail(&mut self, error: Error) {
        self.failed.get_or_insert(error);
        self.links.iter_mut().for_each(Out::end);
    }

    /// Returns whether the unsent messages of a link, up to this one, are enough to leave at once.
    #[inline(always)]
    pub fn has_gathered(&self, index: usize, number: u64) -> bool {
        number.wrapping_sub(self.links[index].unsent.first) + 1 >= self.gathered
    }

    /// Returns whether a message of this type and size may be pushed on this link now.
    #[inline(always)]
    pub fn has_room(&self, link: usize, to: Recipient, size: usize) -> bool {
        let out = &self.links[link];
        (size as i64 <= out.unchecked_bytes_max || self.check(to, size).is_ok())
            && out.unsent.frames.len() < OUTBOX_BYTES_MAX
    }

    /// Returns why a message may not be pushed, if that is so.
    #[cold]
    pub fn check(&self, to: Recipient, size: usize) -> Result<(), Error> {
        if let Some(error) = self.failed.as_ref().or(self.replaced.as_ref()) {
            return Err(error.clone());
        }
        let out = &self.links[self.routes.of(to.key)];
        if out.over {
            return Err(Error::Closed);
        }
        if let Some(denied) = &out.denied {
            return Err(Error::Failed(Failed::from(*denied)));
        }
        if let Some((_, name)) = out.unknown.iter().find(|(id, _)| *id == to.type_id) {
            return Err(Error::UnknownType { name: name.clone(), known: out.known.clone() });
        }
        if size > out.payload_bytes_max {
            return Err(Error::TooLarge { len: size, max: out.payload_bytes_max });
        }
        Ok(())
    }

    /// Applies a table of shard owners if it is newer, and redistributes the retained messages. Returns the links that
    /// need a new task.
    #[must_use]
    pub fn learn(&mut self, owners: &Owners, asks: &Asks) -> Vec<Arc<Link>> {
        match self.routes.learn(owners) {
            Some(learnt) if self.failed.is_none() => self.deal(&learnt, asks),
            _ => Vec::new(),
        }
    }

    /// Redistributes the retained messages by the current routes. Returns the links that need a new task.
    #[must_use]
    pub fn deal(&mut self, learnt: &RouteChange, asks: &Asks) -> Vec<Arc<Link>> {
        let mut driven = Vec::new();
        for index in self.links.len()..self.routes.nodes().len() {
            let link = Arc::new(Link::new(index));
            driven.push(link.clone());
            self.links.push(Out::like(&self.links[0], link));
        }
        let moved = asks.shards().into_iter().filter(|shard| learnt.has_moved(&self.routes, *shard));
        let asking: BTreeSet<usize> = moved.map(|shard| self.routes.of_shard(shard)).collect();
        let links: Vec<Arc<Link>> = self.links.iter().map(|out| out.link.clone()).collect();
        let mut retained: Vec<_> = links.iter().map(|link| link.retained.lock()).collect();
        let outs = self.links.iter_mut().zip(&mut retained);
        let mut kept: Vec<_> = outs.map(|(out, retained)| LinkMessages { retained, unsent: &mut out.unsent }).collect();
        let begins = deal_out(&mut kept, &self.routes, asking);
        drop(retained);
        for index in begins {
            let out = &mut self.links[index];
            out.link.want();
            if std::mem::take(&mut out.over) {
                out.unchecked_bytes_max = -1;
                driven.push(out.link.clone());
            }
        }
        self.live += driven.len();
        driven
    }

    /// Returns the links that are not known to have delivered every tell up to this message.
    pub fn unconfirmed(&self, number: u64) -> impl Iterator<Item = usize> {
        let unconfirmed = move |out: &&Out| out.link.retained.lock().confirmed() < out.unsent.last_tell.min(number);
        self.links.iter().filter(unconfirmed).map(|out| out.link.index)
    }

    /// Returns the links with messages that may not be durable, each with the number of the first.
    pub fn uncovered(&self) -> impl Iterator<Item = (usize, u64)> {
        self.links.iter().filter_map(|Out { link, unsent, .. }| {
            let retained = link.retained.lock();
            let written = (!retained.is_empty()).then(|| retained.first());
            Some((link.index, written.or((!unsent.frames.is_empty()).then_some(unsent.first))?))
        })
    }

    /// Returns the links with messages up to this one that may not be durable.
    pub fn uncovered_up_to(&self, number: u64) -> impl Iterator<Item = usize> {
        self.uncovered().filter(move |(_, first)| *first <= number).map(|(link, _)| link)
    }

    /// Returns the error for a link that has made no progress for this long.
    pub fn stuck(&self, index: usize, waited: Duration) -> Error {
        let link = &self.links[index].link;
        let known = Some(link.address()).filter(|address| !address.is_empty());
        let address = known.or_else(|| self.routes.nodes()[index].address.clone()).unwrap_or_default();
        Error::Stuck { address, waited, why: link.why_not() }
    }

    /// Returns the links that are connected.
    pub fn connected(&self) -> impl Iterator<Item = &Arc<Link>> {
        self.links.iter().map(|out| &out.link).filter(|link| link.connection().is_some())
    }
}

fn fast_types(welcome: &Welcome) -> Vec<TypeId> {
    welcome.fast_types.iter().map(|name| TypeId::of(name)).collect()
}
