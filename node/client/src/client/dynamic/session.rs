//! Clients that learn the actor types from the cluster.
//!
//! A [`Session`] announces the layouts of its types when it connects, so a node with another version of a type converts its messages or
//! refuses the session. Its client survives lost connections like any other.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use ringhold_actor::id::FullKey;
use ringhold_actor::json::TypeNames;
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::{ActorType, TypeLayout};
use serde_json::Value;

use super::{BadMessage, encode, find_type, type_names};
use crate::client::{Client, Error, Options};

/// A client, and the types that it has connected with.
pub struct Session {
    pub client: Client,
    /// The counters in these date from the session's start.
    pub types: Vec<ActorType>,
    pub names: TypeNames,
    /// The number of [stops](Session::stops) before the last probe of the types.
    pub(super) stops_at_probe: AtomicU64,
}

impl Session {
    /// Connects twice: to learn the types, and then with their layouts.
    pub fn open(options: &Options, timeout: Duration) -> BoxFuture<'_, Result<Session, Error>> {
        Box::pin(async move {
            let scout = Client::connect(options.clone()).await?;
            Session::with_types(options, scout.admin().within(timeout).actor_types().await?).await
        })
    }

    /// Connects with the layouts of these types.
    pub async fn with_types(options: &Options, types: Vec<ActorType>) -> Result<Session, Error> {
        let client = Client::connect(Options { types: layouts(&types), ..options.clone() }).await?;
        let names = type_names(&types);
        Ok(Session { client, types, names, stops_at_probe: AtomicU64::new(0) })
    }

    pub(super) fn stops(&self) -> u64 {
        self.client.shared().stops.load(SeqCst)
    }

    /// Returns whether a node has stopped since the last probe. Every node does so for a deploy.
    pub(super) fn may_be_outdated(&self) -> bool {
        self.stops() != self.stops_at_probe.load(SeqCst)
    }

    pub fn find(&self, name: &str) -> Result<&ActorType, Error> {
        find_type(&self.types, name)
    }

    pub fn encode(&self, of: &ActorType, key: &FullKey, message: &Value) -> Result<Vec<u8>, BadMessage> {
        encode(of, key, message, &self.names)
    }
}

pub(super) fn layouts(types: &[ActorType]) -> Vec<TypeLayout> {
    types.iter().map(|of| TypeLayout { name: of.schema.name.clone(), layout_hash: of.layout_hash }).collect()
}
