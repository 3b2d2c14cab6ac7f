//! The versions of actor types, as a node reports them to clients.

use std::collections::BTreeMap;

use ringhold_actor::id::TypeId;
use serde::{Deserialize, Serialize};

use super::ActorType;

/// Version numbers by type and layout hash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TypeVersions(BTreeMap<(TypeId, u64), u32>);

impl TypeVersions {
    pub fn insert(&mut self, type_id: TypeId, layout_hash: u64, version: u32) {
        self.0.insert((type_id, layout_hash), version);
    }

    /// Returns the version of the type, if it has this layout.
    pub fn get(&self, of: &ActorType) -> Option<u32> {
        self.0.get(&(of.type_id, of.layout_hash)).copied()
    }
}
