//! Compares the actor types in a checkpoint with the types in this binary.

use std::fmt;

use ringhold_kernels::former;
use ringhold_kernels::registry::Registry;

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

/// Returns the types that have stored actors or messages and do not match the registry.
pub fn mismatches(types: &[Type], registry: &Registry) -> Vec<Mismatch> {
    let mut mismatches: Vec<Mismatch> = Vec::new();
    for kept in types {
        let now = registry.get(kept.type_id);
        if now.is_some_and(|now| now.version_of(kept.layout_hash).is_some()) {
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
    ///
    /// Every checkpoint in the chain is checked, not only the newest.
    pub fn check_types(&self, device: &str, epoch: u64, registry: &Registry) -> Result<(), Error> {
        let mut types = Vec::new();
        for manifest in self.chain(device, epoch)? {
            let held = self.about(&manifest)?.types.into_iter().filter(|kept| kept.actors + kept.messages > 0);
            for kept in held {
                let is_same = |known: &Type| (known.type_id, known.layout_hash) == (kept.type_id, kept.layout_hash);
                if !types.iter().any(is_same) {
                    types.push(kept);
                }
            }
        }
        let mut mismatches = mismatches(&types, registry);
        self.explain(&mut mismatches, registry);
        if mismatches.is_empty() { Ok(()) } else { Err(Error::Types { device: device.into(), epoch, mismatches }) }
    }
}
