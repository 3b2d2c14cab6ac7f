//! The layouts that the types of a program have had, and what has become of each of their fields.
//!
//! Data outlives its layout in checkpoints, dead letters, backups and clients. For each former layout, a lineage keeps a *view*: a copy
//! in which every field and variant has its present name, or a mark that it is gone or dropped. A node [carries](super::carry) values
//! from the view to the present layout in one step. Each deploy updates all views, so renames add up, and a field that is dropped and
//! later added again does not get its old values.
//!
//! The agreed state stores the encoding of [`Lineage`].

mod change;
mod follow;
mod mapping;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::former::{Part, Version, without_key};
use super::{Schema, translated};
use crate::registry::ActorType;
pub use change::{Change, Edits, Effect, InvalidEdit};
use mapping::Rules;
pub(super) use mapping::{first_required, upgraded};

/// How many former layouts of a type are kept.
const FORMERS_MAX: usize = 64;
/// The largest version that a reply's header can name.
pub const MARKED_VERSION_MAX: u32 = 126;

/// The name of a view whose stored replies get no zero for a later field. The views that release 0.3.0 has made lack it: its programs
/// have no defaults, and its replies must stay readable.
pub(super) const NEEDS_DEFAULTS: &str = "!";

/// The history of each type, by its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage(BTreeMap<String, History>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct History {
    version: u32,
    present: Schema,
    /// The most recently replaced first.
    formers: Vec<Layout>,
}

/// A former layout. It keeps its version, because replies in checkpoints name it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Layout {
    version: u32,
    layout_hash: u64,
    schema: Schema,
    view: Schema,
}

impl Lineage {
    /// Returns the lineage that the types declare with their former versions.
    pub fn declared(types: &[ActorType]) -> Lineage {
        Lineage(types.iter().map(|of| (of.schema.name.clone(), History::declared(of))).collect())
    }

    /// Returns the lineage after a deploy of a text with these types, and the changes of each type whose layout it changes.
    /// `running` is the text that it replaces.
    ///
    /// A change may lose data. The views then say so, and nodes refuse to load such states.
    ///
    /// # Errors
    /// If an edit does not fit the changes.
    pub fn next(
        &self,
        types: &[ActorType],
        running: &str,
        text: &str,
        edits: &Edits,
    ) -> Result<(Lineage, BTreeMap<String, Vec<Change>>), InvalidEdit> {
        let mut next = Lineage::declared(types);
        let mut changes = BTreeMap::new();
        let is_rollback = edits.is_rollback;
        let mut edits = edits.by_type(&self.0.keys().map(String::as_str).collect::<Vec<_>>())?;
        for (name, declared) in &mut next.0 {
            let Some(before) = self.0.get(name) else {
                changes.insert(name.clone(), vec![Change::of_type(Effect::Added)]);
                continue;
            };
            let (was, is) = (before.present.key_type(), declared.present.key_type());
            // The actors would keep keys that no client can name. A file that declares the old layout asks for that.
            if !is.holds(was) && declared.former(before.present.layout_hash()).is_none() {
                let effect = Effect::Replaced { from: was.to_string(), to: is.to_string() };
                changes.insert(name.clone(), vec![Change::of_type(effect)]);
                continue;
            }
            let mut history = before.clone();
            if before.present.layout_hash() != declared.present.layout_hash() {
                let edits = Edits { is_rollback, ..edits.remove(name).unwrap_or_default() };
                let rules = Rules::new(change::required(text, name), translated::is_upgrade(running, text));
                changes.insert(name.clone(), history.advance(&declared.present, declared.version, rules, &edits)?);
            }
            history.add_declared(declared);
            *declared = history;
        }
        if let Some((name, edits)) = edits.pop_first() {
            return Err(edits.unused(&name));
        }
        for name in self.0.keys().filter(|name| !next.0.contains_key(*name)) {
            changes.insert(name.clone(), vec![Change::of_type(Effect::Removed)]);
        }
        Ok((next, changes))
    }

    /// Forgets the oldest layout of the type that has the most. Returns false if no type has a former layout.
    pub fn forget_oldest(&mut self) -> bool {
        self.0.values_mut().max_by_key(|history| history.formers.len()).and_then(|of| of.formers.pop()).is_some()
    }

    /// Returns the version and the former versions of the type with this present layout.
    pub(crate) fn versions(&self, now: &Schema) -> Option<(u32, Vec<Version>)> {
        let history = self.0.get(&now.name).filter(|history| history.present.layout_hash() == now.layout_hash())?;
        let direct = |of: &Layout| Version::direct(of.version, of.schema.clone(), of.view.clone(), now);
        Some((history.version, history.formers.iter().map(direct).collect()))
    }
}

/// Returns the conversion from an early [translation](translated) of a class to a later one, for a cluster that has never run the
/// early one. Returns `None` unless both states have the same fields.
pub fn retranslated(then: &Schema, now: &Schema) -> Option<Version> {
    let rules = Rules::new(Default::default(), true);
    let (view, changes) = rules.map(&without_key(then), &without_key(now), &Edits::default()).ok()?;
    let keeps_fields = |change: &Change| {
        let is_relabelled = matches!(change.effect, Effect::Renamed { .. });
        change.part != Part::State
            || is_relabelled
            || matches!(change.effect, Effect::Resized { .. } | Effect::Limited { .. })
    };
    let is_same_class = then.key_type() == now.key_type() && changes.iter().all(keeps_fields);
    is_same_class.then(|| Version::direct(0, then.clone(), view, now))
}

impl History {
    fn declared(of: &ActorType) -> History {
        let formers = of.formers.iter().rev().map(|former| (former.version, &former.schema));
        let mut versions = formers.chain([(of.version, &of.schema)]);
        let (version, oldest) = versions.next().expect("there is a present version");
        let mut history = History { version, present: oldest.clone(), formers: Vec::new() };
        let is_translated = of.formers.iter().any(Version::is_translated);
        for (version, schema) in versions {
            history
                .advance(schema, version, Rules::new(Default::default(), is_translated), &Edits::default())
                .expect("there are no edits");
        }
        history
    }

    fn former(&self, layout_hash: u64) -> Option<&Layout> {
        self.formers.iter().find(|former| former.layout_hash == layout_hash)
    }

    /// Replaces the present layout by another. The paths of `edits` lack the type's name.
    fn advance(
        &mut self,
        schema: &Schema,
        declared_version: u32,
        mut rules: Rules<'_>,
        edits: &Edits,
    ) -> Result<Vec<Change>, InvalidEdit> {
        let layout_hash = schema.layout_hash();
        let (from, to) = (without_key(&self.present), without_key(schema));
        let returned = self.former(layout_hash);
        let version = returned.map_or_else(|| self.free_version(declared_version), |former| former.version);
        if let Some(former) = returned.filter(|_| edits.is_rollback) {
            rules.undo_renames(&from, &former.view, &to);
        }
        let (view, mut changes) = rules.map(&from, &to, edits)?;
        let (was, is) = (self.present.key_type(), schema.key_type());
        if !was.holds(is) {
            changes.insert(0, Change::of_type(Effect::Resized { from: was.to_string(), to: is.to_string() }));
        }
        self.formers.retain(|former| former.layout_hash != layout_hash);
        for former in &mut self.formers {
            follow::follow(&mut former.view, &from, &view);
        }
        let schema = std::mem::replace(&mut self.present, schema.clone());
        let version = std::mem::replace(&mut self.version, version);
        self.formers.insert(0, Layout { version, layout_hash: schema.layout_hash(), schema, view });
        self.formers.truncate(FORMERS_MAX);
        Ok(changes)
    }

    /// Adds the layouts that a file declares, and that have never run.
    fn add_declared(&mut self, declared: &History) {
        self.present.clone_from(&declared.present);
        for former in &declared.formers {
            if self.former(former.layout_hash).is_none() && self.formers.len() < FORMERS_MAX {
                let version = if self.has_version(former.version) { self.free_version(0) } else { former.version };
                self.formers.push(Layout { version, ..former.clone() });
            }
        }
    }

    fn has_version(&self, version: u32) -> bool {
        self.version == version || self.formers.iter().any(|former| former.version == version)
    }

    /// Returns the version for a new layout. Once the numbers that a reply can name have run out, those of forgotten layouts are reused.
    fn free_version(&self, declared: u32) -> u32 {
        let highest = self.formers.iter().map(|former| former.version).fold(self.version, u32::max);
        if declared > highest {
            return declared;
        }
        let mut candidates = (highest.saturating_add(1)..=MARKED_VERSION_MAX).chain(1..=MARKED_VERSION_MAX);
        candidates.find(|version| !self.has_version(*version)).expect("there are more numbers than layouts")
    }
}

#[cfg(test)]
mod tests;
