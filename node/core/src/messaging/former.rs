//! Converts messages for clients and nodes that use a former version of an actor type: incoming messages to the current
//! version, and outgoing messages to the peer's version.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use ringhold_kernels::asker::{fail_answer, mark_answer, read_answer};
use ringhold_kernels::former::{NotConverted, Version};
use ringhold_kernels::id::TypeId;
use ringhold_kernels::message::{Header, Kind, Reason, append, split_first};
use ringhold_kernels::registry::Registry;
use ringhold_wire::frame::session_and_number;
use ringhold_wire::idempotency::without_key;

/// The actor types for which a client or a node uses a former version.
#[derive(Default)]
pub struct FormerTypes {
    registry: Arc<Registry>,
    /// The peer's layout hash for each such type, by type id.
    had: HashMap<TypeId, u64>,
    /// The actor type that each of the client's asks was sent to, by ask number. An actor of another type may send the
    /// answer.
    asked: Mutex<HashMap<u32, TypeId>>,
}

impl FormerTypes {
    /// `theirs` lists the names and layout hashes of the peer's types.
    pub fn of<'a>(theirs: impl Iterator<Item = (&'a str, u64)>, registry: &Arc<Registry>) -> FormerTypes {
        let former = theirs.filter_map(|(name, layout_hash)| {
            let now = registry.by_name(name)?;
            now.former(layout_hash).map(|_| (now.type_id, layout_hash))
        });
        FormerTypes { had: former.collect(), registry: registry.clone(), asked: Mutex::default() }
    }

    /// Returns whether the client uses a former version of this type.
    pub fn has(&self, name: &str) -> bool {
        self.had.contains_key(&TypeId::of(name))
    }

    pub fn is_empty(&self) -> bool {
        self.had.is_empty()
    }

    fn version(&self, id: TypeId) -> Option<&Version> {
        let now = self.registry.get(id)?;
        now.former(*self.had.get(&now.type_id)?)
    }

    /// Converts the peer's messages to the current versions.
    pub fn update(&self, messages: &mut Vec<u8>) {
        let before = std::mem::take(messages);
        let mut rest = &before[..];
        while let Some((mut sent, whole, after)) = split_first(rest) {
            let (header, payload, _) = without_key(sent, whole);
            if header.is(Kind::Ask) {
                self.asked.lock().insert(session_and_number(header.from()).1, header.to().type_id);
            }
            match self.message(&header, payload) {
                Some(mut converted) => {
                    // The trailer with an idempotency key, if there is one.
                    converted.extend(&whole[payload.len()..]);
                    sent.len = converted.len() as u16;
                    append(messages, &sent, &converted);
                }
                None => append(messages, &sent, whole),
            }
            rest = after;
        }
    }

    /// Converts the payload of a peer's message to the current version. Returns `None` if it is unchanged. A message
    /// that cannot be converted gets an empty payload, so that the device refuses it.
    pub fn message(&self, header: &Header, payload: &[u8]) -> Option<Vec<u8>> {
        if header.is_for_gateway() {
            let version = self.version(header.from().type_id)?;
            let mut payload = payload.to_vec();
            let is_plain = read_answer(header, &payload).is_some_and(|(answer, _)| answer.version().is_none());
            return (is_plain && mark_answer(&mut payload, Some(version.version))).then_some(payload);
        }
        let version = self.version(header.to().type_id).filter(|_| header.is_for_handlers())?;
        Some(version.message(payload).unwrap_or_else(|why| {
            tracing::warn!(actor = version.schema.name, version = version.version, "a message is refused: {why}");
            Vec::new()
        }))
    }

    /// Converts the payload of a message between actors to the other node's version. Returns `None` if it is unchanged.
    ///
    /// # Errors
    /// The other node's version has no such message.
    pub fn message_for_then(&self, header: &Header, payload: &[u8]) -> Option<Result<Vec<u8>, NotConverted>> {
        if header.is_for_gateway() {
            return self.answer_for_then(header, payload).map(Ok);
        }
        let version = self.version(header.to().type_id)?;
        Some(version.message_for_then(payload, &self.registry.get(header.to().type_id)?.schema))
    }

    fn answer_for_then(&self, header: &Header, payload: &[u8]) -> Option<Vec<u8>> {
        let version = self.version(header.from().type_id)?;
        let (answer, _) = read_answer(header, payload).filter(|(answer, _)| answer.is(Kind::Reply))?;
        match answer.version() {
            Some(then) if then == version.version => {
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
        let of = asked.unwrap_or(header.from().type_id);
        let client = self.version(of);
        let converted = match (header.version(), client) {
            (None, None) => return None,
            (None, Some(client)) => client.reply(payload),
            // The reply was produced before the type changed.
            (Some(then), Some(client)) if client.version == then => Ok(payload.to_vec()),
            (Some(then), client) => {
                let now = self.registry.get(of);
                let then = now.and_then(|now| now.formers.iter().find(|of| of.version == then));
                match (client, now.zip(then)) {
                    (Some(client), Some((_, then))) if client.version < then.version => {
                        client.reply_from(then, payload)
                    }
                    (Some(client), Some((_, then))) => then.reply_for_later(payload, &client.schema.reply),
                    (None, Some((now, then))) => then.reply_for_later(payload, &now.schema.reply),
                    (_, None) => Err(NotConverted::NoCounterpart("Reply".into())),
                }
            }
        };
        let (mut header, payload) = match converted {
            Ok(payload) => (header.without_reason(), payload),
            Err(why) => {
                tracing::warn!("cannot convert a reply to a layout that the client can read: {why}");
                // `malformed` would tell the client that no handler has run.
                (header.with_kind(Kind::Error).with_reason(Reason::NoReply), Vec::new())
            }
        };
        header.len = payload.len() as u16;
        Some((header, payload))
    }
}

#[cfg(test)]
mod tests {
    use ringhold_kernels::actor::Actor;
    use ringhold_kernels::hlc::Hlc;
    use ringhold_kernels::id::{ActorId, Key};
    use ringhold_kernels::plain::Plain;
    use ringhold_wire::frame::client_id;

    use super::*;

    /// Replies with its price in cents. Version 1 used dollars, and version 2 used dimes.
    #[ringhold::actor(version = 3)]
    pub mod price {
        pub struct State {
            pub cents: u32,
        }
        pub enum Message {
            Read,
        }
        pub enum Reply {
            Is { cents: u32 },
        }
        pub fn handle(state: &mut State, _message: Message, ctx: &mut Context) {
            ctx.reply(Reply::Is { cents: state.cents });
        }
        pub mod v1 {
            pub enum Reply {
                Is { dollars: u32 },
            }
            pub fn reply(new: v2::Reply) -> Reply {
                let v2::Reply::Is { dimes } = new;
                Reply::Is { dollars: dimes / 10 }
            }
        }
        pub mod v2 {
            pub enum Reply {
                Is { dimes: u32 },
            }
            pub fn reply(new: super::Reply) -> Reply {
                let super::Reply::Is { cents } = new;
                Reply::Is { dimes: cents / 10 }
            }
        }
    }

    /// Answers asks on behalf of other actors.
    #[ringhold::actor]
    pub mod clerk {
        pub struct State {
            pub count: u32,
        }
        pub enum Message {
            Read,
        }
        pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    }

    #[test]
    fn a_client_gets_replies_as_it_knows_them_whoever_answers_and_whichever_version_made_them() {
        let mut registry = Registry::new();
        registry.register::<price::Actor>().unwrap().register::<clerk::Actor>().unwrap();
        let registry = Arc::new(registry);
        let formers = &registry.get(price::Actor::TYPE).unwrap().formers;
        let client = |version: u32| {
            let hash = formers.iter().find(|former| former.version == version).unwrap().layout_hash;
            FormerTypes::of([("price", hash)].into_iter(), &registry)
        };
        let (asker, price, clerk) = (client_id(7, 1), ActorId::new(price::Actor::TYPE, Key(1)), clerk::id(1u64));
        let reply = |from, bytes: &[u8]| Header::new(Kind::Reply, asker, from, bytes.len(), Hlc(1));
        let cents = price::Reply::Is { cents: 1_250 }.to_bytes();
        let dimes = price::v2::Reply::Is { dimes: 125 }.to_bytes();
        let dollars = price::v1::Reply::Is { dollars: 12 }.to_bytes();
        let told = |client: &FormerTypes, header: Header, bytes: &[u8]| {
            let (header, bytes) = client.reply(&header, bytes).unwrap();
            (header.kind().unwrap(), bytes)
        };
        assert_eq!(told(&client(1), reply(price, &cents), &cents), (Kind::Reply, dollars.clone()));
        assert_eq!(told(&client(2), reply(price, &cents), &cents), (Kind::Reply, dimes.clone()));
        // A reply produced before the node was upgraded.
        let of_then = reply(price, &dimes).of_version(2);
        assert_eq!(told(&client(2), of_then, &dimes), (Kind::Reply, dimes.clone()));
        assert_eq!(told(&client(1), of_then, &dimes), (Kind::Reply, dollars.clone()));
        assert_eq!(told(&FormerTypes::default(), of_then, &dimes), (Kind::Error, Vec::new()));

        // Another actor answers for the one that was asked.
        let client = client(1);
        let mut asked = Vec::new();
        let message = price::Message::Read.to_bytes();
        append(&mut asked, &Header::new(Kind::Ask, price, asker, message.len(), Hlc(0)), &message);
        client.update(&mut asked);
        assert_eq!(told(&client, reply(clerk, &cents), &cents), (Kind::Reply, dollars));
        assert_eq!(client.reply(&reply(clerk, &cents), &cents), None, "its own reply");
    }
}
