//! Reads a checkpoint's chunks, records and metadata, and checks them on the way.

use std::collections::HashSet;
use std::sync::Arc;

use ringhold_kernels::checkpoint::{self, Record, Splitter};

use super::layout::{self, ABOUT, PartInfo, chunk_key, chunk_name, unseal};
use super::{About, Damage, Error, Manifest, Part, Store};

impl Store {
    pub(super) fn chunk(&self, manifest: &Manifest, part: PartInfo, number: u32) -> Result<Vec<u8>, Error> {
        let key = chunk_key(manifest.set, part.number, number);
        let damage = |what: String| {
            let part = Part::of(part.number).map_or("what is known about it".into(), |part| part.to_string());
            let what = format!("chunk {number} of {part} {what}");
            Damage { device: manifest.device.clone(), epoch: manifest.epoch, what }
        };
        let value = self.blocks.get(&key).map_err(|error| damage(format!("cannot be read: {error}")))?;
        let mut value = value.ok_or_else(|| damage("is missing".into()))?;
        unseal(&chunk_name(&manifest.device, manifest.epoch, &key), &value).map_err(damage)?;
        value.drain(..value.len() - layout::carried(&value));
        Ok(value)
    }

    /// Passes a part's bytes to a callback.
    fn read<E: From<Error>>(
        &self,
        manifest: &Manifest,
        part: PartInfo,
        mut each: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut bytes = 0;
        for number in 0..part.chunks {
            let chunk = self.chunk(manifest, part, number)?;
            bytes += chunk.len() as u64;
            each(&chunk)?;
        }
        if bytes == part.bytes {
            return Ok(());
        }
        let what = format!("a part has {bytes} bytes and not {}", part.bytes);
        Err(Error::from(Damage { device: manifest.device.clone(), epoch: manifest.epoch, what }).into())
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
            let what = "what is known about it cannot be read".into();
            Damage { device: manifest.device.clone(), epoch: manifest.epoch, what }.into()
        })
    }

    /// Visits a chain's contents. `progress` receives the bytes done, out of the chain's total.
    pub(super) fn visit<E: From<Error>>(
        &self,
        chain: &[Arc<Manifest>],
        progress: &mut dyn FnMut(u64),
        each: &mut impl FnMut(Part, Record<'_>, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let parts = |manifest: &Manifest| -> Vec<(Part, PartInfo)> {
            manifest.parts.iter().filter_map(|info| Some((Part::of(info.number)?, *info))).collect()
        };
        let (mut seen, mut done) = (HashSet::new(), 0);
        for manifest in chain {
            for (part, info) in parts(manifest) {
                self.records(manifest, info, |record, whole| {
                    done += whole.len() as u64;
                    progress(done);
                    match record {
                        Record::Actor { id, .. } if seen.insert(id) => each(part, record, whole),
                        Record::Removed { id } => {
                            seen.insert(id);
                            Ok(())
                        }
                        _ => Ok(()),
                    }
                })?;
            }
        }
        drop(seen);
        let newest = chain.first().expect("a chain holds its own checkpoint");
        for (part, info) in parts(newest) {
            self.records(newest, info, |record, whole| match record {
                Record::Actor { .. } | Record::Removed { .. } => Ok(()),
                _ => each(part, record, whole),
            })?;
        }
        Ok(())
    }
}
