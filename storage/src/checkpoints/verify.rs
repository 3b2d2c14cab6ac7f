//! Checks that checkpoints are whole, and finds the one to recover from.

use std::collections::hash_map::{Entry, HashMap};
use std::sync::Arc;

use super::catalog::Stored;
use super::layout::ABOUT;
use super::{Checkpoints, Damage, Error, Manifest, Store};
use crate::blocks::hold;

/// The checkpoint to recover a device from.
#[derive(Clone, Debug, Default)]
pub struct Found {
    /// The newest whole checkpoint, if there is one.
    pub checkpoint: Option<Arc<Manifest>>,
    /// The device's newest epoch, whole or not. The next epoch must be greater.
    pub newest: Option<u64>,
    /// The wall time of that epoch's cut, if its manifest can be read.
    pub newest_at_us: Option<u64>,
    /// The damage in newer checkpoints that are not whole, newest first.
    pub passed_over: Vec<Damage>,
    /// The number of syncs that the disk has lost. Newer checkpoints may have disappeared with them.
    pub lost_syncs: u64,
}

impl Found {
    /// Describes, in full sentences, the data lost by recovering from this checkpoint. Returns `None` if nothing is
    /// lost.
    pub fn cost(&self) -> Option<String> {
        // Report only the newest and the oldest: the checkpoints between them depend on the same damage.
        let named = self.passed_over.first().into_iter().chain(self.passed_over.iter().skip(1).next_back());
        let mut cost: Vec<String> = named.map(|damage| format!("{damage}.")).collect();
        if self.lost_syncs > 0 {
            cost.push(format!(
                "The store has lost the last {} of its syncs, two for each snapshot of any device: the newest \
                 checkpoints may be gone without a trace.",
                self.lost_syncs
            ));
        }
        if cost.is_empty() {
            return None;
        }
        cost.push(match (&self.checkpoint, self.newest) {
            (Some(found), Some(newest)) if newest > found.epoch => {
                let span = self.newest_at_us.map_or(String::new(), |at_us| {
                    format!(": {} ms of work", at_us.saturating_sub(found.at_us).div_ceil(1_000))
                });
                format!(
                    "Everything that was committed after checkpoint {}, up to {newest}, is lost{span}.",
                    found.epoch
                )
            }
            (Some(found), _) => format!("The newest intact checkpoint is {}.", found.epoch),
            (None, _) => "No intact checkpoint is left: the actors start without a state.".into(),
        });
        Some(cost.join(" "))
    }
}

/// A checkpoint and its known condition.
#[derive(Clone, Debug)]
pub struct Looked {
    pub device: String,
    pub epoch: u64,
    /// `None` if the manifest cannot be read.
    pub manifest: Option<Arc<Manifest>>,
    /// The damage to the checkpoint or to one of its bases; `None` if the checkpoint is whole.
    pub damage: Option<Damage>,
}

impl Checkpoints {
    /// Finds the newest whole checkpoint of a device. Every byte of its chain is read and checked.
    pub fn latest(&self, device: &str) -> Result<Found, Error> {
        let mut checked = HashMap::new();
        let found = self.find_latest(device, &mut checked);
        let intact = checked.into_iter().filter(|(_, damage)| damage.is_none());
        hold(&self.0.catalog).set_verified(device, intact.map(|(set, _)| set).collect());
        found
    }

    /// Like [`Checkpoints::latest`], but skips the checkpoints that the last call of that function found intact. Checkpoints
    /// that were added or replaced since then are read. A further call skips nothing.
    pub fn latest_again(&self, device: &str) -> Result<Found, Error> {
        let verified = hold(&self.0.catalog).set_verified(device, Vec::new());
        self.find_latest(device, &mut verified.into_iter().map(|set| (set, None)).collect())
    }

    fn find_latest(&self, device: &str, checked: &mut HashMap<u64, Option<Damage>>) -> Result<Found, Error> {
        let mut found = Found { lost_syncs: self.0.blocks.lost_syncs(), ..Found::default() };
        let epochs = {
            let catalog = hold(&self.0.catalog);
            found.newest = catalog.newest(device);
            found.newest_at_us = catalog.newest_manifest(device).map(|manifest| manifest.at_us);
            catalog.epochs_newest_first(device)
        };
        for epoch in epochs {
            match self.0.check_chain(device, epoch, checked) {
                Ok(manifest) => {
                    found.checkpoint = Some(manifest);
                    break;
                }
                Err(Error::Damaged(damage)) => found.passed_over.push(damage),
                // Removed meanwhile.
                Err(Error::Unknown { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }

    /// Lists every stored checkpoint with its known damage, ordered by device and epoch. Reads no data.
    pub fn looked(&self) -> Vec<Looked> {
        let catalog = hold(&self.0.catalog);
        let mut looked = Vec::new();
        for device in catalog.devices() {
            looked.extend(catalog.checkpoints(device).map(|(epoch, Stored { manifest, damage, .. })| {
                let damage = damage.clone().map(|what| Damage { device: device.clone(), epoch: *epoch, what });
                Looked { device: device.clone(), epoch: *epoch, manifest: manifest.clone(), damage }
            }));
        }
        looked
    }

    /// Describes the damage that belongs to no checkpoint: to adoptions, to the terms of replicas, and to the witnesses of
    /// commit logs.
    pub fn verify_other_values(&self) -> Result<Vec<String>, Error> {
        let names: Vec<String> = hold(&self.0.catalog).devices().cloned().collect();
        let mut found = Vec::new();
        for name in names {
            found.extend(
                self.0.damaged_adoptions(&name)?.into_iter().map(|(_, damage)| format!("{name}: {}", damage.what)),
            );
            match self.copy_term(&name) {
                Err(why @ Error::Term { .. }) => found.push(why.to_string()),
                term => _ = term?,
            }
            let is_logged = hold(&self.0.catalog).newest_manifest(&name).is_some_and(|newest| !newest.is_in_blocks());
            if is_logged && self.0.log(&name).lacks_witness() {
                found.push(format!(
                    "{name}: the witness of its commit log is damaged or missing. The next commit rewrites it"
                ));
            }
        }
        Ok(found)
    }

    /// Reads all stored checkpoints and reports whether each is whole, ordered by device and epoch.
    ///
    /// `progress` receives the number of bytes processed, out of the total of all manifests.
    pub fn verify(&self, progress: &mut dyn FnMut(u64)) -> Result<Vec<Looked>, Error> {
        let mut done = 0;
        // Oldest first, so that damage in a base has propagated to its dependents before they are checked.
        for Looked { device, epoch, .. } in self.looked() {
            let Ok(manifest) = self.manifest(&device, epoch) else { continue };
            let mut read = |bytes| {
                done += bytes;
                progress(done);
            };
            match self.0.check(&manifest, &mut read) {
                Err(Error::Damaged(damage)) => hold(&self.0.catalog).mark_damaged(&damage),
                checked => checked?,
            }
        }
        Ok(self.looked())
    }
}

impl Store {
    /// Reads and checks every byte of a chain. Skips the checkpoints whose set is already in `checked`.
    fn check_chain(
        &self,
        device: &str,
        epoch: u64,
        checked: &mut HashMap<u64, Option<Damage>>,
    ) -> Result<Arc<Manifest>, Error> {
        let chain = hold(&self.catalog).chain(device, epoch)?;
        // Start with the oldest, because damage there affects several checkpoints.
        for manifest in chain.iter().rev() {
            let damage = match checked.entry(manifest.set) {
                Entry::Occupied(damage) => damage.into_mut(),
                Entry::Vacant(unknown) => unknown.insert(match self.check(manifest, &mut |_| ()) {
                    Ok(()) => None,
                    Err(Error::Damaged(damage)) => Some(damage),
                    Err(error) => return Err(error),
                }),
            };
            if let Some(damage) = damage {
                hold(&self.catalog).mark_damaged(damage);
                // Report the error for this checkpoint, which depends on the damaged one.
                hold(&self.catalog).chain(device, epoch)?;
                return Err(Error::Unknown { device: device.into(), epoch });
            }
        }
        Ok(chain[0].clone())
    }

    fn check(&self, manifest: &Manifest, progress: &mut dyn FnMut(u64)) -> Result<(), Error> {
        self.about(manifest)?;
        let mut found_bytes = 0;
        let mut progress = |bytes| {
            found_bytes += bytes;
            progress(bytes);
        };
        for part in &manifest.parts {
            if part.number != ABOUT {
                self.records(manifest, *part, |_, record| {
                    progress(record.len() as u64);
                    Ok::<_, Error>(())
                })?;
            } else {
                progress(part.bytes);
            }
        }
        if found_bytes != manifest.bytes() {
            return Err(manifest.damage(format!("it has {found_bytes} bytes instead of {}", manifest.bytes())).into());
        }
        Ok(())
    }
}
