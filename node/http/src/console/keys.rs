//! Keys in the console's lists. Nodes report only their 64 bits, so the text of `Text` and `Uuid` keys is looked up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::id::{FullKey, Key, TypeId};
use ringhold_actor::json::TypeNames;
use ringhold_client::client::admin::ActorType;
use ringhold_client::client::admin::nodes::Nodes;
use ringhold_client::client::dynamic::{look_up_key, type_names};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Further keys, and those that take longer, are shown as their hashes.
const LOOKUPS_MAX: usize = 64;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// An actor's type, key and tenant.
pub type Reported = (TypeId, Key, Option<String>);

pub struct Keys {
    names: TypeNames,
    found: BTreeMap<Reported, FullKey>,
}

impl Keys {
    pub async fn look_up(nodes: &Arc<Nodes>, types: &[ActorType], actors: Vec<Reported>) -> Keys {
        let (mut asked, mut lookups) = (Vec::new(), JoinSet::new());
        for actor in actors {
            let of = types.iter().find(|of| of.type_id == actor.0 && of.schema.key_type().is_stored());
            let Some(of) = of.filter(|_| asked.len() < LOOKUPS_MAX && !asked.contains(&actor)) else { continue };
            asked.push(actor.clone());
            let (nodes, wanted) = (nodes.clone(), Arc::new((of.clone(), actor.clone())));
            lookups.spawn(async move {
                let found = nodes.any(move |admin| {
                    let wanted = wanted.clone();
                    async move {
                        let (of, (_, key, tenant)) = &*wanted;
                        Ok(look_up_key(&admin, &of.schema, *key, tenant.as_deref()).await)
                    }
                });
                Some((actor, timeout(LOOKUP_TIMEOUT, found).await.ok()?.ok()?))
            });
        }
        Keys { names: type_names(types), found: lookups.join_all().await.into_iter().flatten().collect() }
    }

    /// Adds the fields `type` and `key`.
    pub fn describe(&self, actor: &Reported, mut value: Value) -> Value {
        let bare = self.names.key_type(actor.0).without_text(actor.1);
        value["type"] = self.names.name(actor.0).into();
        with_key(self.found.get(actor).unwrap_or(&bare), value)
    }
}

/// Adds the field `key`. For a `Text` or `Uuid` key, `key_is` tells the page whether that is its `text` or only its `hash`.
pub fn with_key(key: &FullKey, mut value: Value) -> Value {
    value["key"] = key.text().map_or_else(|| key.to_string(), String::from).into();
    if key.key_type().is_stored() {
        value["key_is"] = if key.text().is_some() { "text" } else { "hash" }.into();
    }
    value
}
