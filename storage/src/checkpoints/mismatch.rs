//! Counts the actor types in a checkpoint, and compares them with the types in this binary.

use std::fmt;

use ringhold_actor::former;
use ringhold_actor::id::TypeId;
use ringhold_actor::registry::Registry;
use ringhold_kernels::checkpoint::Record;
use rustc_hash::FxHashMap;

use super::{Checkpoints, Error, Type};

/// An actor type whose states in a checkpoint do not match this binary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mismatch {
    pub name: String,
    /// The layout hash in the checkpoint.
    pub kept: u64,
    /// The layout hash in this binary, or `None` if the binary has no such type.
    pub built: Option<u64>,
    /// The differences, field by field, if they are known.
    pub differences: Vec<String>,
    /// Advice on the code to add to the type's module. Empty if this binary has no such type.
    pub advice: String,
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Mismatch { name, kept, built, differences, advice } = self;
        match built {
            Some(built) => {
                write!(f, "`{name}` has the layout {kept:016x} in the checkpoint and {built:016x} in this binary")?;
                if !differences.is_empty() {
                    write!(f, " ({})", differences.join(", "))?;
                }
                write!(f, ": run the binary that wrote it, or {advice}")
            }
            None => write!(
                f,
                "`{name}` (layout {kept:016x}) is not in this binary: register it, or give its source file with `--actors`"
            ),
        }
    }
}

/// For each type id, the number of actors and the number of messages to them.
#[derive(Default)]
pub(super) struct TypeCounts {
    by_type: FxHashMap<TypeId, (u64, u64)>,
    /// The type of the last actor, and how many consecutive actors have had that type. They are not in `by_type` yet.
    streak: (TypeId, u64),
}

impl TypeCounts {
    #[inline(always)]
    pub fn add(&mut self, record: &Record<'_>) {
        match record {
            Record::Actor { id, .. } if id.type_id == self.streak.0 => self.streak.1 += 1,
            _ => self.add_other(record),
        }
    }

    fn add_other(&mut self, record: &Record<'_>) {
        match record {
            Record::Actor { id, .. } => {
                let (type_id, actors) = std::mem::replace(&mut self.streak, (id.type_id, 1));
                if actors > 0 {
                    self.by_type.entry(type_id).or_default().0 += actors;
                }
            }
            Record::Queued { header, .. } | Record::Timer { header, .. } | Record::Out { header, .. } => {
                self.by_type.entry(header.to().type_id).or_default().1 += 1;
            }
            Record::Removed { .. } | Record::Cut(_) | Record::Node { .. } => {}
        }
    }

    /// Sets the counts of these types, summed over all tenants.
    pub fn fill_in(&self, types: &mut [Type]) {
        for found in types {
            let counts = self.by_type.iter().filter(|(id, _)| found.type_id.is_type_of(**id));
            (found.actors, found.messages) =
                counts.fold((0, 0), |(a, m), (_, (actors, messages))| (a + actors, m + messages));
            if found.type_id.is_type_of(self.streak.0) {
                found.actors += self.streak.1;
            }
        }
    }
}

/// Returns the types that have stored actors or messages and do not match the registry.
pub fn mismatches(types: &[Type], registry: &Registry) -> Vec<Mismatch> {
    let mut mismatches: Vec<Mismatch> = Vec::new();
    for kept in types {
        let now = registry.get(kept.type_id);
        // A deploy keeps the messages that it cannot convert as dead letters.
        let loses_nothing = kept.actors == 0 && registry.has_lineage();
        if loses_nothing || now.is_some_and(|now| now.loads_states(kept.layout_hash)) {
            continue;
        }
        let built = now.map(|now| now.layout_hash);
        let known = mismatches.iter().any(|mismatch| mismatch.name == kept.name);
        if kept.actors + kept.messages > 0 && !known {
            mismatches.push(Mismatch {
                name: kept.name.clone(),
                kept: kept.layout_hash,
                built,
                differences: Vec::new(),
                advice: now.map(|now| former::advice(None, now)).unwrap_or_default(),
            });
        }
    }
    mismatches
}

impl Checkpoints {
    /// Refuses a checkpoint that holds actors, or messages to them, of types that do not match the registry.
    pub fn check_types(&self, device: &str, epoch: u64, registry: &Registry) -> Result<(), Error> {
        let is_unknown = |kept: &Type| !mismatches(std::slice::from_ref(kept), registry).is_empty();
        let mut mismatches = mismatches(&self.contents(device, epoch, is_unknown)?, registry);
        self.explain(&mut mismatches, registry);
        if mismatches.is_empty() { Ok(()) } else { Err(Error::Types { device: device.into(), epoch, mismatches }) }
    }

    /// Counts the actors and messages of the `wanted` types that a device would load from a checkpoint. Types may be left out
    /// if they have none.
    ///
    /// The older checkpoints of a chain still count deleted actors and handled messages. So this reads the whole chain if it
    /// has ever held a wanted type.
    pub fn contents(&self, device: &str, epoch: u64, wanted: impl Fn(&Type) -> bool) -> Result<Vec<Type>, Error> {
        let chain = self.chain(device, epoch)?;
        let mut types: Vec<Type> = Vec::new();
        for manifest in &chain {
            for kept in self.about(manifest)?.types {
                let is_same = |known: &Type| (known.type_id, known.layout_hash) == (kept.type_id, kept.layout_hash);
                if kept.actors + kept.messages > 0 && wanted(&kept) && !types.iter().any(is_same) {
                    types.push(kept);
                }
            }
        }
        if types.is_empty() || chain.len() == 1 {
            return Ok(types);
        }
        let mut counts = TypeCounts::default();
        self.visit(device, epoch, |_, record, _| {
            counts.add(&record);
            Ok::<_, Error>(())
        })?;
        counts.fill_in(&mut types);
        Ok(types)
    }
}
