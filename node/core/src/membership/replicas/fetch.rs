//! Repairs this node's copy of a device by receiving the missing data from a node with a better copy.

use ringhold_storage::checkpoints::{Checkpoints, Error, Item, Mark, Replica, Taken};

/// A copy that is being repaired. Every call blocks on the disk.
pub struct Fetching {
    store: Checkpoints,
    name: String,
    term: u64,
    replica: Replica,
    has: Option<Mark>,
    /// The adoptions received so far. They replace the copy's adoptions once the checkpoints are complete.
    adoptions: Vec<(u64, Vec<u8>)>,
}

impl Fetching {
    pub fn begin(store: Checkpoints, name: String, term: u64) -> Result<Fetching, Error> {
        let mut replica = Replica::named(&store, name.clone())?;
        let has = replica.hear(term)?;
        Ok(Fetching { store, name, term, replica, has, adoptions: Vec::new() })
    }

    /// Returns the epoch and the time of the copy's newest checkpoint when the repair began, or `None` if everything
    /// must be fetched.
    pub fn has(&self) -> Option<(u64, u64)> {
        self.has.map(|mark| (mark.epoch, mark.at_us))
    }

    /// Stores the next [`Item`].
    pub fn take(&mut self, item: &[u8]) -> Result<(), Error> {
        match Item::from_bytes(item)? {
            Item::Piece(piece) => {
                if let Taken::Not { .. } = self.replica.take(self.term, piece)? {
                    return Err(Error::Piece("do not follow the replica's newest checkpoint".into()));
                }
            }
            Item::Adoption { number, bytes, .. } => match self.adoptions.last_mut() {
                Some((last, begun)) if *last == number => begun.extend(bytes),
                _ => self.adoptions.push((number, bytes)),
            },
        }
        Ok(())
    }

    pub fn finish(self) -> Result<(), Error> {
        let name = self.name;
        self.store.forget_adoptions(&name, u64::MAX)?;
        self.adoptions.iter().try_for_each(|(number, bytes)| self.store.put_adoption(&name, *number, bytes))
    }
}
