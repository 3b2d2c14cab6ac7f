//! Stores adoptions: shards that have moved to a device and are not yet in any of its checkpoints.
//!
//! A device must restore its *adoptions* in addition to its last checkpoint. An adoption is made durable before the
//! cluster agrees that the device owns the shards, and is removed once a durable checkpoint of the device includes it.

use super::layout::{CHUNK_BYTES, Reader, empty_chunk, seal, unseal};
use super::{Checkpoints, Damage, Error, Store, keys};

/// The chunk number in an adoption's head key, which sorts after the keys of its chunks.
const HEAD: u32 = u32::MAX;

impl Checkpoints {
    /// Durably stores an adoption of a device. Adoption numbers increase, so any existing adoptions from `number` on
    /// are removed.
    pub fn put_adoption(&self, device: &str, number: u64, bytes: &[u8]) -> Result<(), Error> {
        let store = &*self.0;
        let reopened = store.blocks.reopened();
        for stale in store.adoptions(device)?.into_iter().filter(|stale| *stale >= number) {
            store.remove_adoption(device, stale)?;
        }
        let mut chunks = 0;
        for (chunk, bytes) in (0u32..).zip(bytes.chunks(CHUNK_BYTES)) {
            let (key, mut value) = (key(device, number, chunk), empty_chunk());
            value.extend(bytes);
            seal(&key, &mut value);
            store.blocks.put(&key, &value)?;
            chunks = chunk + 1;
        }
        store.blocks.sync()?;
        store.check_open(reopened)?;
        let (key, mut value) = (key(device, number, HEAD), empty_chunk());
        value.extend(chunks.to_le_bytes());
        seal(&key, &mut value);
        store.blocks.put(&key, &value)?;
        store.blocks.sync()?;
        store.check_open(reopened)
    }

    /// Returns a device's adoptions after `number`, in order. The device must restore them in addition to a checkpoint
    /// that includes the adoptions up to `number`.
    ///
    /// # Errors
    /// If the disk fails, or an adoption is damaged.
    pub fn adoptions_after(&self, device: &str, number: u64) -> Result<Vec<(u64, Vec<u8>)>, Error> {
        let numbers = self.0.adoptions(device)?.into_iter().filter(|found| *found > number);
        let read = |number| self.0.adoption(device, number).transpose().map(|read| Ok((number, read?)));
        numbers.filter_map(read).collect::<Result<_, _>>().inspect_err(|error| self.0.report(device, error))
    }

    /// Returns whether any adoption of a device is stored, complete or not.
    pub fn has_adoptions(&self, device: &str) -> Result<bool, Error> {
        Ok(!self.0.adoptions(device)?.is_empty())
    }

    /// Removes the adoptions of a device up to and including `number`.
    pub fn forget_adoptions(&self, device: &str, number: u64) -> Result<(), Error> {
        for old in self.0.adoptions(device)?.into_iter().filter(|found| *found <= number) {
            self.0.remove_adoption(device, old)?;
        }
        Ok(())
    }

    /// Removes one adoption of a device.
    pub fn forget_adoption(&self, device: &str, number: u64) -> Result<(), Error> {
        self.0.remove_adoption(device, number)
    }
}

impl Store {
    /// Returns the numbers of all adoptions in order, including incomplete ones.
    pub(super) fn adoptions(&self, device: &str) -> Result<Vec<u64>, Error> {
        let mut numbers = Vec::new();
        for key in keys(&*self.blocks, &prefix(device)) {
            let key = key?;
            let number = key[prefix(device).len()..].first_chunk().map(|number| u64::from_be_bytes(*number));
            let number = number.ok_or_else(|| Error::Foreign("an invalid key".into()))?;
            if numbers.last() != Some(&number) {
                numbers.push(number);
            }
        }
        Ok(numbers)
    }

    /// Reads an adoption. Returns `None` if it was never completed.
    pub(super) fn adoption(&self, device: &str, number: u64) -> Result<Option<Vec<u8>>, Error> {
        let damage = |what: String| Damage {
            device: device.into(),
            epoch: 0,
            what: format!("its adoption number {number} {what}"),
        };
        let head = key(device, number, HEAD);
        let Some(value) = self.blocks.get(&head)? else { return Ok(None) };
        let held = unseal(&head, &value).map_err(damage)?;
        let chunks = Reader(held).u32().ok_or_else(|| damage("is cut short".into()))?;
        let mut bytes = Vec::new();
        for chunk in 0..chunks {
            let key = key(device, number, chunk);
            let value = self.blocks.get(&key)?.ok_or_else(|| damage(format!("lacks chunk {chunk}")))?;
            bytes.extend(unseal(&key, &value).map_err(damage)?);
        }
        Ok(Some(bytes))
    }

    /// Removes an adoption. The head is removed first, so that any remaining chunks are ignored.
    fn remove_adoption(&self, device: &str, number: u64) -> Result<(), Error> {
        let head = key(device, number, HEAD);
        if self.blocks.get(&head)?.is_some() {
            self.blocks.remove(&head)?;
            self.blocks.sync()?;
        }
        let first = key(device, number, 0);
        let of = &first[..first.len() - 4];
        for key in keys(&*self.blocks, of).collect::<Result<Vec<_>, _>>()? {
            self.blocks.remove(&key)?;
        }
        Ok(())
    }
}

pub(super) fn prefix(device: &str) -> Vec<u8> {
    [b"a", device.as_bytes(), b"\0"].concat()
}

fn key(device: &str, number: u64, chunk: u32) -> Vec<u8> {
    [&prefix(device)[..], &number.to_be_bytes(), &chunk.to_be_bytes()].concat()
}
