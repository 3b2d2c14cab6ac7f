//! Records the cluster and the device that own the checkpoints stored under a name.
//!
//! A name such as `cpu0` passes to a new device when the old one has failed over. The tag is stored with the
//! checkpoints, so it remains correct if they are restored from an older copy of the disk.

use super::layout::{Reader, empty_chunk, seal, unseal};
use super::{Checkpoints, Error, keys};

pub(super) fn tag_key(name: &str) -> Vec<u8> {
    [b"d", name.as_bytes()].concat()
}

impl Checkpoints {
    /// Returns the number that the device with this name had in this cluster. Returns `None` if the number was never
    /// recorded, was recorded in another cluster, or cannot be read.
    pub fn tag(&self, name: &str, cluster: &[u8; 16]) -> Option<u16> {
        let key = tag_key(name);
        let value = self.0.blocks.get(&key).ok()??;
        let mut from = Reader(unseal(&key, &value).ok()?);
        let (id, number) = (from.take(16)?, from.u32()?);
        number.try_into().ok().filter(|_| id == cluster)
    }

    /// Returns the name whose [tag](Checkpoints::tag) is this number.
    pub fn tagged(&self, cluster: &[u8; 16], number: u16) -> Option<String> {
        let prefix = tag_key("");
        let tags = keys(&*self.0.blocks, &prefix).map_while(Result::ok);
        let mut names = tags.filter_map(|key| String::from_utf8(key[prefix.len()..].to_vec()).ok());
        names.find(|name| self.tag(name, cluster) == Some(number))
    }

    /// Returns whether a member of a cluster has used the store. An import leaves neither tags nor replicas.
    pub fn has_served_a_cluster(&self) -> bool {
        !self.replicas().is_empty() || keys(&*self.0.blocks, &tag_key("")).next().is_some_and(|key| key.is_ok())
    }

    /// Records the device's number durably.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn set_tag(&self, name: &str, cluster: &[u8; 16], number: u16) -> Result<(), Error> {
        if self.tag(name, cluster) == Some(number) {
            return Ok(());
        }
        let (key, mut value) = (tag_key(name), empty_chunk());
        value.extend(cluster);
        value.extend(u32::from(number).to_le_bytes());
        seal(&key, &mut value);
        self.0.blocks.put(&key, &value)?;
        Ok(self.0.blocks.sync()?)
    }
}
