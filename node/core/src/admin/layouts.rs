//! Answers queries about the former layouts of actor types, and about the data that a change of layout would meet.

use ringhold_actor::former::{NotConverted, Version};
use ringhold_actor::id::TypeId;
use ringhold_actor::registry::{ActorType, Registry};
use ringhold_actor::schema::{Schema, Type, Variant};
use ringhold_cluster::state::NodeNumber;
use ringhold_storage::checkpoints;
use ringhold_wire::wire::admin::{Request, Response};
use ringhold_wire::wire::{Code, Failed, FormerMessage, TypeVersions};

use super::{Admin, peers};

impl Admin {
    /// Answers [`Request::Schema`].
    pub(super) async fn find_schema(&self, node: Option<NodeNumber>, layout_hash: u64) -> Result<Response, Failed> {
        let cluster = &self.router.cluster;
        let schema = self.schema(layout_hash).await;
        let state = cluster.state();
        let runs_it = state.types().into_iter().find(|((_, hash), _)| *hash == layout_hash);
        let other = node.map(|node| runs_it.map_or(node, |(_, nodes)| nodes[0]));
        match other.filter(|other| schema.is_none() && *other != cluster.number()) {
            Some(other) => peers::ask_about_cluster(cluster, other, Request::Schema { node: None, layout_hash }).await,
            None => Ok(Response::Schema(schema.map(Box::new))),
        }
    }

    /// Returns the schema with this hash, if the node declares it or has ever run it.
    async fn schema(&self, layout_hash: u64) -> Option<Schema> {
        for now in self.router.registry.types() {
            if let Some(former) = now.former(layout_hash) {
                return Some(former.schema.clone());
            }
            if now.layout_hash == layout_hash {
                return Some(now.schema.clone());
            }
        }
        if let Some(schema) = self.router.cluster.state().schema(layout_hash) {
            return Some(schema);
        }
        let device = self.router.routes.present().find(|device| device.checkpointing.is_on())?;
        device.checkpointing.on_store(move |store, _| store.schema(layout_hash)).await
    }

    /// Counts the queued messages and timers for a type in the newest checkpoints of the node's devices.
    pub(super) async fn stored_messages(&self, of: TypeId) -> Result<u64, Failed> {
        let mut messages = 0;
        for device in self.router.routes.present().filter(|device| device.checkpointing.is_on()) {
            let contents = device.checkpointing.on_store(move |store, name| {
                let Some(newest) = store.newest(name) else { return Ok(Vec::new()) };
                store.contents(name, newest.epoch, |kept| kept.type_id == of)
            });
            let contents = contents.await.map_err(|why: checkpoints::Error| {
                Failed::new(Code::Storage, format!("cannot read the checkpoint of device `{}`: {why}", device.name))
            })?;
            messages += contents.first().map_or(0, |kept| kept.messages);
        }
        Ok(messages)
    }
}

pub(super) fn versions(registry: &Registry) -> TypeVersions {
    let mut versions = TypeVersions::default();
    for of in registry.types() {
        versions.insert(of.type_id, of.layout_hash, of.version);
    }
    versions
}

/// Lists the messages that have gained fields, and that the node converts by setting those to zero.
pub(super) fn former_messages(registry: &Registry) -> Vec<FormerMessage> {
    let mut found = Vec::new();
    for now in registry.types() {
        for former in now.formers.iter().filter(|former| !former.changes_messages()) {
            for (tag, variant) in (0u32..).zip(variants(&former.schema.message)) {
                if has_grown(variant, now) && converts(former, tag) {
                    let fields = variant.fields.iter().map(|field| field.name.clone()).collect();
                    let message = FormerMessage { type_id: now.type_id, name: variant.name.clone(), fields };
                    found.push(message);
                }
            }
        }
    }
    found.sort();
    found.dedup();
    found
}

fn variants(message: &Type) -> &[Variant] {
    match message {
        Type::Enum(message) => &message.variants,
        _ => &[],
    }
}

fn has_grown(then: &Variant, now: &ActorType) -> bool {
    variants(&now.schema.message).iter().any(|now| now.name == then.name && now.fields.len() > then.fields.len())
}

/// Whether every version in between has a counterpart of this variant.
fn converts(former: &Version, tag: u32) -> bool {
    let mut message = vec![0; former.schema.message.size()];
    message[..4].copy_from_slice(&tag.to_le_bytes());
    matches!(former.message(&message), Ok(_) | Err(NotConverted::Value { .. }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[ringhold::actor(version = 3)]
    pub mod till {
        pub struct State {}
        pub enum Message {
            Pay { cents: i64, tip: i64, note: u8 },
            Refund { cents: i64, fee: i64 },
            Close,
        }
        pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
        pub mod v2 {
            pub enum Message {
                Pay { cents: i64, tip: i64 },
                Close,
            }
        }
        #[retired]
        pub mod v1 {
            pub enum Message {
                Close,
                Pay { cents: i64 },
                Refund { cents: i64 },
            }
        }
    }

    #[test]
    fn a_message_that_was_removed_in_between_has_not_merely_gained_fields() {
        let mut registry = Registry::new();
        registry.register::<till::Actor>().unwrap();
        let found: Vec<String> =
            former_messages(&registry).iter().map(|of| format!("{}({})", of.name, of.fields.join(", "))).collect();
        assert_eq!(found, ["Pay(cents)", "Pay(cents, tip)"]);
    }
}
