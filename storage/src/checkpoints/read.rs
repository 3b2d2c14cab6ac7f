//! Reads and verifies a checkpoint's chunks, records and metadata.

use std::cmp::Reverse;
use std::sync::Arc;

use ringhold_kernels::checkpoint::{self, Record, Splitter};
use ringhold_kernels::id::ActorId;
use rustc_hash::FxHashSet;

use super::layout::{ABOUT, CHUNK_BYTES, CRC_BYTES, PartInfo, Place, chunk_key, chunk_name, unpack};
use super::logged::{chunk_offset, logged_chunk_name};
use super::{About, Damage, Error, Manifest, Part, Store};
use crate::blocks;

/// Selects the actor states that a visit of a chain includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum States {
    Newest,
    /// Also includes outdated states and the states of removed actors, but no outdated records of the gateway. This
    /// is several times as fast.
    All,
}

impl Store {
    /// Reads and verifies a chunk. Damage makes the checkpoint [suspect](super::suspect).
    pub(super) fn chunk(&self, manifest: &Manifest, part: PartInfo, number: u32) -> Result<Vec<u8>, Error> {
        self.try_chunk(manifest, part, number).inspect_err(|error| {
            if let Error::Damaged(damage) = error {
                self.suspect(manifest, damage);
            }
        })
    }

    /// Like `chunk`, for a caller that handles damage itself.
    pub(super) fn try_chunk(&self, manifest: &Manifest, part: PartInfo, number: u32) -> Result<Vec<u8>, Error> {
        let damage = |what: String| {
            let part = Part::of(part.number).map_or("its metadata".into(), |part| part.to_string());
            let what = format!("chunk {number} of {part} {what}");
            Damage { device: manifest.device.clone(), epoch: manifest.epoch, what }
        };
        let length = (part.bytes - u64::from(number) * CHUNK_BYTES as u64).min(CHUNK_BYTES as u64) as usize;
        let in_record = || {
            let start = chunk_offset(manifest, part.number, number);
            (logged_chunk_name(manifest, part.number, number), start..start + (CRC_BYTES + length) as u64)
        };
        let (name, value) = match &manifest.place {
            Place::Blocks => {
                let key = chunk_key(manifest.set, part.number, number);
                (chunk_name(&manifest.device, manifest.epoch, &key), self.blocks.get(&key))
            }
            Place::Log(location) => {
                let (name, range) = in_record();
                (name, location.read(&*self.log_files, range).map(Some))
            }
            Place::Memory(content) => {
                let (name, range) = in_record();
                (name, Ok(Some(content[range.start as usize..range.end as usize].to_vec())))
            }
        };
        let value = value.map_err(|error| match error {
            // These say nothing about the stored data.
            blocks::Error::DiskFull(_) | blocks::Error::Shortage { .. } => Error::Blocks(error),
            error => damage(format!("cannot be read: {error}")).into(),
        })?;
        Ok(unpack(&name, value.ok_or_else(|| damage("is missing".into()))?, length).map_err(damage)?)
    }

    /// Passes a part's bytes to a callback.
    fn read<E: From<Error>>(
        &self,
        manifest: &Manifest,
        part: PartInfo,
        mut each: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        (0..part.chunks).try_for_each(|number| each(&self.chunk(manifest, part, number)?))
    }

    /// Passes a part's records to a callback.
    pub(super) fn records<E: From<Error>>(
        &self,
        manifest: &Manifest,
        part: PartInfo,
        mut each: impl FnMut(Record<'_>, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        enum Stop<E> {
            Record(checkpoint::Error),
            Other(E),
        }
        impl<E> From<checkpoint::Error> for Stop<E> {
            fn from(error: checkpoint::Error) -> Stop<E> {
                Stop::Record(error)
            }
        }
        impl<E: From<Error>> From<Error> for Stop<E> {
            fn from(error: Error) -> Stop<E> {
                Stop::Other(error.into())
            }
        }
        let mut splitter = Splitter::default();
        let read = self.read(manifest, part, |bytes| {
            splitter.feed(bytes, |record, whole| each(record, whole).map_err(Stop::Other))
        });
        read.and_then(|()| Ok(splitter.finish()?)).map_err(|stop| match stop {
            Stop::Record(error) => {
                let what = error.to_string();
                Error::from(Damage { device: manifest.device.clone(), epoch: manifest.epoch, what }).into()
            }
            Stop::Other(error) => error,
        })
    }

    pub(super) fn about(&self, manifest: &Manifest) -> Result<About, Error> {
        let mut bytes = Vec::new();
        for part in manifest.parts.iter().filter(|part| part.number == ABOUT) {
            self.read(manifest, *part, |chunk| {
                bytes.extend(chunk);
                Ok::<_, Error>(())
            })?;
        }
        About::from_bytes(manifest.at_us, manifest.ring_pairs, &bytes).ok_or_else(|| {
            let what = "its metadata cannot be read".into();
            Damage { device: manifest.device.clone(), epoch: manifest.epoch, what }.into()
        })
    }

    /// Visits the contents of a chain. If the oldest checkpoint is an increment, the contents form an increment too,
    /// and include removals. `progress` receives the number of bytes processed, out of the chain's total.
    pub(super) fn visit<E: From<Error>>(
        &self,
        chain: &[Arc<Manifest>],
        progress: &mut dyn FnMut(u64),
        each: &mut impl FnMut(Part, Record<'_>, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.visit_states(chain, States::Newest, progress, each)
    }

    pub(super) fn visit_states<E: From<Error>>(
        &self,
        chain: &[Arc<Manifest>],
        states: States,
        progress: &mut dyn FnMut(u64),
        each: &mut impl FnMut(Part, Record<'_>, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let is_increment = chain.last().is_some_and(|oldest| oldest.base.is_some());
        // Keys are mixed, because users choose them and this hash function is weak.
        let hashed = |id: ActorId| (id.key.mix(), id.type_id);
        let (mut seen, mut done, mut others) = (FxHashSet::default(), 0, Vec::new());
        let (node_records, pending) = self.node_records(chain)?;
        for (index, manifest) in chain.iter().enumerate() {
            for info in &manifest.parts {
                let Some(part @ Part::RingPair(_)) = Part::of(info.number) else {
                    done += info.bytes;
                    continue;
                };
                let (mut rest, is_last) = (Vec::new(), manifest.base.is_none() && Some(info) == manifest.parts.last());
                self.records(manifest, *info, |record, whole| {
                    done += whole.len() as u64;
                    progress(done);
                    let is_newest = match record {
                        Record::Actor { .. } if states == States::All && !record.is_gateway_state() => true,
                        // An actor occurs at most once in a part.
                        Record::Actor { id, .. } if is_last => !seen.contains(&hashed(id)),
                        Record::Actor { id, .. } => seen.insert(hashed(id)),
                        Record::Removed { id } => seen.insert(hashed(id)) && is_increment,
                        Record::Timer { due_us, .. } if pending.has_timer(index, due_us) => {
                            rest.extend_from_slice(whole);
                            false
                        }
                        _ => {
                            rest.extend_from_slice(if index == 0 { whole } else { &[] });
                            false
                        }
                    };
                    if is_newest { each(part, record, whole) } else { Ok(()) }
                })?;
                if !rest.is_empty() {
                    others.push((Reverse(index), part, rest));
                }
            }
        }
        drop(seen);
        // The newest checkpoint comes last, because its cuts end the parts.
        others.sort_by_key(|(index, ..)| *index);
        let others = others.into_iter().map(|(_, part, bytes)| (part, bytes));
        for (part, bytes) in [(Part::Node, node_records)].into_iter().chain(others) {
            let mut visited = Ok(());
            let split = Splitter::default().feed::<checkpoint::Error>(&bytes, |record, whole| {
                if visited.is_ok() {
                    visited = each(part, record, whole);
                }
                Ok(())
            });
            split.expect("these records have just been decoded");
            visited?;
        }
        Ok(())
    }
}
