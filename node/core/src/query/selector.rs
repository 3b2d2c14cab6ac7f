//! A client's query, checked against the node's actor type.

use std::sync::Arc;

use ringhold_actor::id::TypeId;
use ringhold_actor::registry::{ActorType, Registry};
use ringhold_actor::schema::packed::Stored;
use ringhold_storage::checkpoints::{Layout, Seen};
use ringhold_table::{Filter, Row, Selection, state_hash};
use ringhold_wire::wire::Code;
use ringhold_wire::wire::table::Query;

use super::reader::NoPage;

/// The actors and columns that a query selects.
pub(super) struct Selector {
    /// The id of the tenant's actors of the type.
    pub type_id: TypeId,
    pub selection: Selection,
    filter: Option<Filter>,
    registry: Arc<Registry>,
    pub layout: Layout,
    /// The plain form of the last state, if that was packed.
    plain: Vec<u8>,
    /// The error of the first actor that could not be converted.
    failure: Option<String>,
}

impl Selector {
    /// # Errors
    /// If the query is invalid. `node` is the name of this node.
    pub fn new(query: &Query, registry: &Arc<Registry>, node: &str) -> Result<Selector, NoPage> {
        let Some(of) = registry.get(query.type_id) else {
            return Err(NoPage::refused(Code::NotFound, format!("node `{node}` does not have this actor type")));
        };
        let state = &of.schema.state;
        if state_hash(state) != query.state_hash {
            return Err(NoPage::refused(
                Code::StateLayout,
                format!(
                    "on node `{node}` the state of `{}` has another layout (version {}) than the one that was asked for: a table \
                 needs the same on all nodes and in the program that reads it. Finish the upgrade, and try again",
                    of.schema.name, of.version
                ),
            ));
        }
        let filter = query.filter.as_deref().map(|text| Filter::parse(text, state));
        Ok(Selector {
            type_id: query.type_id,
            filter: filter.transpose().map_err(|why| NoPage::refused(Code::InvalidRequest, why))?,
            selection: Selection::parse(query.columns.as_deref(), state)
                .map_err(|why| NoPage::refused(Code::InvalidRequest, why))?,
            registry: registry.clone(),
            layout: Layout { hash: of.layout_hash, packing: of.packing.clone() },
            plain: Vec::new(),
            failure: None,
        })
    }

    pub fn actor_type(&self) -> &ActorType {
        self.registry.get(self.type_id).expect("it was there when the query was checked")
    }

    /// Calls `then` with an actor's row, in the present layout, if it matches. Returns whether it does.
    #[inline]
    pub fn select(&mut self, seen: Seen<'_>, then: impl FnOnce(&Row<'_>, &Selection)) -> bool {
        let Seen::Actor { key, handled, faults, state, layout_hash } = seen else { return false };
        let state = if layout_hash == self.layout.hash {
            self.layout.packing.plain(state, &mut self.plain).map_err(|why| why.to_string())
        } else {
            self.convert(state, layout_hash).map(|()| &self.plain[..])
        };
        let state = match state {
            Ok(state) => state,
            Err(why) => {
                self.failure.get_or_insert_with(|| format!("actor {key} cannot be read: {why}"));
                return false;
            }
        };
        let row = Row { key, handled, faults, state };
        let matches = self.filter.as_ref().is_none_or(|filter| filter.matches(&row));
        if matches {
            then(&row, &self.selection);
        }
        matches
    }

    /// Appends an actor's row to `rows` as it is sent, if it matches. Returns whether it does.
    #[inline]
    pub fn send(&mut self, seen: Seen<'_>, rows: &mut Vec<u8>) -> bool {
        if let Seen::Actor { key, handled, faults, state: Stored::Packed(state), layout_hash } = seen
            && layout_hash == self.layout.hash
            && self.filter.is_none()
            && self.selection.sends_stored()
        {
            self.selection.send_stored(&Row { key, handled, faults, state }, rows);
            return true;
        }
        self.select(seen, |row, selection| selection.send(row, rows))
    }

    /// Returns whether keys are text, and the client reads them.
    pub fn has_names(&self) -> bool {
        self.selection.key_type().is_stored() && self.selection.names().contains(&"_name")
    }

    /// Returns the text of an actor's key. It is empty if the actor has none.
    pub fn name(&self, seen: Seen<'_>) -> String {
        let Seen::Actor { key, state, layout_hash, .. } = seen else { return String::new() };
        let of = self.actor_type();
        let (schema, packing) =
            of.former(layout_hash).map_or((&of.schema, &*of.packing), |of| (&of.schema, &of.packing));
        let mut plain = Vec::new();
        let state = packing.plain(state, &mut plain).unwrap_or_default();
        schema.key_in_state(key, state).text().unwrap_or_default().into()
    }

    /// Converts a state of a former version into `plain`.
    #[cold]
    fn convert(&mut self, state: Stored<'_>, layout_hash: u64) -> Result<(), String> {
        let version = self.actor_type().former(layout_hash).ok_or("its layout is not a version of its type")?;
        self.plain = version.stored_state(state).map_err(|why| why.to_string())?;
        Ok(())
    }

    /// Fails if an actor was left out because it could not be converted.
    pub fn check(&mut self) -> Result<(), NoPage> {
        self.failure.take().map_or(Ok(()), |why| Err(NoPage::refused(Code::Conflict, why)))
    }
}
