//! The actor types of a file as a node would register them.

use std::collections::HashMap;

use ringhold_actor::event;
use ringhold_actor::message::VALUE_BYTES_MAX;
use ringhold_actor::registry::{self, Error, STATE_BYTES_MAX, TYPES_MAX};
use ringhold_actor::schema::Schema;
use ringhold_actor::tenant::Tenant;
use ringhold_compiler::ir::Module;
use serde::{Deserialize, Serialize};

use crate::problem::Problems;
use crate::{formers, schema};

/// An actor type of a source file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declared {
    /// Its name and layouts.
    pub schema: Schema,
    /// The version in its attribute.
    pub version: u32,
    /// The number and the layout hash of each former version, the newest first.
    pub formers: Vec<(u32, u64)>,
    /// The size of every event, if it emits any.
    pub event_bytes: Option<usize>,
    /// Whether it uses a text or a collection without a capacity.
    pub grows: bool,
}

pub(crate) fn all(actors: &[Module], problems: &mut Problems) -> Vec<Declared> {
    let (mut all, mut names_by_id) = (Vec::new(), HashMap::new());
    for actor in actors {
        let (declared, name) = (one(actor, problems), &actor.name);
        let ids = Tenant::all().map(|tenant| declared.schema.type_id().of_tenant(tenant));
        match ids.filter_map(|id| names_by_id.insert(id, name)).last() {
            Some(other) if other == name => {
                problems.at(actor.ident.span(), format!("two actor types are named `{name}`: give one another `name`"));
            }
            Some(other) => problems.at(actor.ident.span(), Error::SameId(other.clone(), name.clone())),
            None if all.len() == TYPES_MAX => problems.at(actor.ident.span(), Error::TooMany(name.clone())),
            None => {}
        }
        all.push(declared);
    }
    all
}

fn one(actor: &Module, problems: &mut Problems) -> Declared {
    let (schema, name) = (schema::of_actor(actor), &actor.name);
    if let Err(error) = registry::check_id(name, schema.type_id()) {
        problems.at(actor.ident.span(), error);
    }
    if schema.state.size() > STATE_BYTES_MAX {
        let error = Error::StateTooLarge { name: name.clone(), bytes: schema.state.size() };
        problems.at(actor.structs[actor.state].ident.span(), error);
    }
    let events = actor.emits().then_some(("events", &schema.reply, actor.reply));
    for (what, ty, declaration) in [("messages", &schema.message, actor.message)].into_iter().chain(events) {
        let bytes = ty.size();
        if bytes > VALUE_BYTES_MAX {
            let message = format!(
                "the {what} take {bytes} bytes, and the limit is {VALUE_BYTES_MAX}: make the largest variant smaller"
            );
            problems.at(actor.enums[declaration].ident.span(), message);
        }
    }
    let event_bytes = actor.emits().then(|| event::payload_bytes(schema.reply.size(), actor.key.bytes() as usize));
    let before = problems.count();
    let formers = formers::versions(&schema, formers::describe_all(actor, problems));
    if problems.count() == before
        && let Err(error) = registry::check_formers(name, schema.layout_hash(), &formers)
    {
        formers::report(actor, error, problems);
    }
    let formers = formers.iter().map(|former| (former.version, former.layout_hash)).collect();
    Declared { schema, version: actor.version, formers, event_bytes, grows: actor.grows_at.is_some() }
}
