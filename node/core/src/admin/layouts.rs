//! Answers queries about the former layouts of actor types, and about the data that a change of layout would meet.

use ringhold_actor::id::TypeId;
use ringhold_actor::registry::Registry;
use ringhold_actor::schema::Schema;
use ringhold_cluster::state::NodeNumber;
use ringhold_storage::checkpoints;
use ringhold_wire::wire::admin::{Request, Response};
use ringhold_wire::wire::{Code, Failed, TypeVersions};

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
