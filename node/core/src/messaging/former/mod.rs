//! Converts messages for clients and nodes that use a former version of an actor type: incoming messages to the current
//! version, and outgoing messages to the peer's version.
//!
//! Exactly one end of a lane converts a message. That is the receiver if it can, which matters during a rollback, when each node
//! declares the other's version as a former one. A message that cannot be converted is [labelled].

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use ringhold_actor::asker::{fail_answer, mark_answer, read_answer};
use ringhold_actor::former::{NotConverted, Version};
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, TypeId};
use ringhold_actor::message::{Header, Kind, Reason, append, split_first};
use ringhold_actor::registry::{ActorType, Registry};
use ringhold_actor::schema::Schema;
use ringhold_actor::schema::lineage::MARKED_VERSION_MAX;
use ringhold_actor::schema::packed::payload;
use ringhold_cluster::state::Member;
use ringhold_wire::frame::session_and_number;
use ringhold_wire::idempotency::without_key;
use ringhold_wire::labelled::{self, label};
use ringhold_wire::wire::TypeLayout;

/// The actor types for which a client or a node uses a former version.
#[derive(Default)]
pub struct FormerTypes {
    registry: Arc<Registry>,
    /// The peer's layout hash for each such type, by type id.
    had: HashMap<TypeId, u64>,
    /// The types that the peer lacks, if it is a node. Messages to them are labelled, because it could not record their layout.
    missing: HashSet<TypeId>,
    /// The types of a client that this node lacks, with their layouts. Messages to them are labelled too.
    unknown: Vec<(TypeId, u64)>,
    /// The actor type that each of the client's asks was sent to, by ask number. An actor of another type may send the
    /// answer, and a stored one does not always name the asked type.
    asked: Mutex<HashMap<u32, TypeId>>,
}

impl FormerTypes {
    /// `theirs` lists the names and layout hashes of the peer's types.
    pub fn of<'a>(theirs: impl Iterator<Item = (&'a str, u64)>, registry: &Arc<Registry>) -> FormerTypes {
        let former = theirs.filter_map(|(name, layout_hash)| {
            let now = registry.by_name(name)?;
            now.former(layout_hash).map(|_| (now.type_id, layout_hash))
        });
        FormerTypes { had: former.collect(), registry: registry.clone(), ..FormerTypes::default() }
    }

    /// Returns the conversions for a client with these types.
    pub fn of_client(theirs: &[TypeLayout], registry: &Arc<Registry>) -> FormerTypes {
        let unknown = theirs.iter().filter(|of| registry.by_name(&of.name).is_none());
        let unknown = unknown.map(|of| (TypeId::of(&of.name), of.layout_hash)).collect();
        FormerTypes { unknown, ..FormerTypes::of(theirs.iter().map(|of| (of.name.as_str(), of.layout_hash)), registry) }
    }

    /// Returns the conversions for the messages that a node sends to this one.
    pub fn from_node(sender: &Member, registry: &Arc<Registry>) -> FormerTypes {
        FormerTypes::of(layouts(sender), registry)
    }

    /// Returns the conversions for the messages that this node sends to another.
    pub fn to_node(receiver: &Member, registry: &Arc<Registry>) -> FormerTypes {
        let theirs = layouts(receiver).filter(|(name, _)| !converts_ours(receiver, name, registry));
        let missing = registry.types().iter().filter(|of| !receiver.types.contains_key(&of.schema.name));
        FormerTypes { missing: missing.map(|of| of.type_id).collect(), ..FormerTypes::of(theirs, registry) }
    }

    /// Returns whether the client uses a former version of this type.
    pub fn has(&self, name: &str) -> bool {
        self.had.contains_key(&TypeId::of(name))
    }

    pub fn is_empty(&self) -> bool {
        self.had.is_empty() && self.missing.is_empty() && self.unknown.is_empty()
    }

    fn version(&self, id: TypeId) -> Option<&Version> {
        let now = self.registry.get(id)?;
        now.former(*self.had.get(&now.type_id)?)
    }

    /// Converts the peer's messages to the current versions.
    pub fn update(&self, messages: &mut Vec<u8>) {
        let before = std::mem::take(messages);
        let mut rest = &before[..];
        while let Some((sent, whole, after)) = split_first(rest) {
            let (header, payload, _) = without_key(sent, whole);
            if header.is(Kind::Ask) {
                self.asked.lock().insert(session_and_number(header.from()).1, header.to().type_id);
            }
            match self.message(&header, payload) {
                Some(mut converted) => {
                    // The trailer with an idempotency key, if there is one.
                    converted.extend(&whole[payload.len()..]);
                    append(messages, &sent.with_len(converted.len()), &converted);
                }
                None => append(messages, &sent, whole),
            }
            rest = after;
        }
    }

    /// Converts the payload of a peer's message to the current version. Returns `None` if it is unchanged. The device
    /// refuses a message that cannot be converted.
    pub fn message(&self, header: &Header, payload: &[u8]) -> Option<Vec<u8>> {
        if header.is_for_dispatcher() {
            let version = self.version(header.reply_type())?;
            let mut payload = payload.to_vec();
            let is_plain = read_answer(header, &payload).is_some_and(|(answer, _)| answer.version().is_none());
            return (is_plain && mark_answer(&mut payload, Some(version.version))).then_some(payload);
        }
        let is_plain = header.is_for_handlers() && labelled::split(payload).is_none();
        let to = header.to().type_id;
        if is_plain && !header.is(Kind::Ask) && self.registry.get(to).is_none() {
            let (_, layout_hash) = self.unknown.iter().find(|(of, _)| of.is_type_of(to))?;
            return Some(label(*layout_hash, payload));
        }
        let version = self.version(to).filter(|_| is_plain)?;
        Some(version.message(payload).unwrap_or_else(|why| {
            tracing::warn!(actor = version.schema.name, version = version.version, "a message is refused: {why}");
            // An ask gets an error instead of a dead letter.
            if header.is(Kind::Ask) { Vec::new() } else { label(version.layout_hash, payload) }
        }))
    }

    /// Converts the payload of a message between actors to the other node's version. Returns `None` if it is unchanged.
    pub fn message_for_then(&self, header: &Header, payload: &[u8]) -> Option<Vec<u8>> {
        if header.is_for_dispatcher() {
            return self.answer_for_then(header, payload);
        }
        let now = self.registry.get(header.to().type_id)?;
        if self.missing.contains(&now.type_id) {
            return Some(label(now.layout_hash, payload));
        }
        let then = self.version(now.type_id)?;
        if labelled::split(payload).is_some() {
            return None;
        }
        Some(convert_back(then, &now.schema, payload).unwrap_or_else(|_| label(now.layout_hash, payload)))
    }

    fn answer_for_then(&self, header: &Header, payload: &[u8]) -> Option<Vec<u8>> {
        let version = self.version(header.reply_type())?;
        let (answer, _) = read_answer(header, payload).filter(|(answer, _)| answer.is(Kind::Reply))?;
        match answer.version() {
            Some(mark)
                if self.marked(header.reply_type(), mark).is_some_and(|(_, then)| then.version == version.version) =>
            {
                let mut payload = payload.to_vec();
                mark_answer(&mut payload, None).then_some(payload)
            }
            Some(_) => None,
            None => Some(version.reply(payload).unwrap_or_else(|_| fail_answer(payload, Reason::NoReply))),
        }
    }

    /// Converts a reply to the client's version. Returns `None` if it is unchanged.
    pub fn reply(&self, header: &Header, payload: &[u8]) -> Option<(Header, Vec<u8>)> {
        let asked = self.asked.lock().remove(&session_and_number(header.to()).1);
        if !header.is(Kind::Reply) {
            return None;
        }
        let of = asked.unwrap_or(header.reply_type());
        let client = self.version(of);
        // A rollback makes a former layout the present one again.
        let mark = header.version().filter(|mark| !self.registry.get(of).is_some_and(|now| is_present(now, *mark)));
        let converted = match (mark, client) {
            (None, None) if header.version().is_some() => Ok(payload.to_vec()),
            (None, None) => return None,
            (None, Some(client)) => client.reply(payload),
            // The reply was produced before the type changed.
            (Some(mark), client) => match (client, self.marked(of, mark)) {
                (Some(client), Some((_, then))) if client.version == then.version => Ok(payload.to_vec()),
                (Some(client), Some((_, then))) if client.is_direct() || client.version < then.version => {
                    client.reply_from(then, payload)
                }
                (Some(client), Some((_, then))) => then.reply_for_later(payload, &client.schema.reply),
                (None, Some((now, then))) => then.reply_for_later(payload, &now.schema.reply),
                (_, None) => Err(NotConverted::NoCounterpart("Reply".into())),
            },
        };
        let (header, payload) = match converted {
            Ok(payload) => (header.without_reason(), payload),
            Err(why) => {
                const FAILURE: &str = "cannot convert a reply to a layout that the client can read";
                tracing::warn!("{FAILURE}: {why}");
                // `malformed` would tell the client that no handler has run.
                (header.with_kind(Kind::Error).with_reason(Reason::NoReply), FAILURE.into())
            }
        };
        Some((header.with_len(payload.len()), payload))
    }

    /// Returns a type, and the former version that a reply's mark names. The largest mark stands for all later versions too.
    fn marked(&self, id: TypeId, mark: u32) -> Option<(&ActorType, &Version)> {
        let now = self.registry.get(id)?;
        let reply = Header::new(Kind::Reply, ActorId::default(), ActorId::default(), 0, Hlc(0));
        let mut named = now.formers.iter().filter(|former| reply.of_version(former.version).version() == Some(mark));
        named.next().filter(|_| named.next().is_none()).map(|then| (now, then))
    }
}

/// Returns whether a reply's mark names the present version of a type that deploys have changed.
fn is_present(now: &ActorType, mark: u32) -> bool {
    mark == now.version && now.formers.iter().any(Version::is_direct) && mark <= MARKED_VERSION_MAX
}

fn layouts(member: &Member) -> impl Iterator<Item = (&str, u64)> {
    member.types().map(|(name, hash)| (name.as_str(), *hash))
}

/// Returns whether a node declares this node's version of a type as a former one.
fn converts_ours(member: &Member, name: &str, registry: &Registry) -> bool {
    registry.by_name(name).is_some_and(|now| member.converts_from(name, now.layout_hash))
}

/// Converts a message to a former version, by the names of its fields. A conversion function may have changed their meaning, so
/// that function must turn the result into the original again.
fn convert_back(then: &Version, now: &Schema, message: &[u8]) -> Result<Vec<u8>, NotConverted> {
    let converted = then.message_for_then(message, now)?;
    let meaning = |message: &[u8]| {
        let mut meaning = Vec::new();
        let trailer = payload::trailer(message, now.message.size()).unwrap_or_default();
        now.write_meaning(&message[..message.len() - trailer.len()], &mut meaning);
        meaning
    };
    if then.changes_messages() && meaning(&then.message(&converted)?) != meaning(message) {
        return Err(NotConverted::NoCounterpart(then.schema.message.name()));
    }
    Ok(converted)
}

#[cfg(test)]
mod tests;
