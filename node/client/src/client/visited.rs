//! The clusters that a client has connected to, so that it never returns to one that `cluster recover` has replaced.

use std::sync::Arc;

use parking_lot::Mutex;
use ringhold_wire::lineage::{self, ClusterId};

use super::Error;

/// The newest cluster of each [family](lineage) that a client has connected to. Clones share the record.
#[derive(Clone, Debug, Default)]
pub struct Visited(Arc<Mutex<Vec<(ClusterId, String)>>>);

impl Visited {
    /// Records that the node at `address` belongs to the cluster with the id `home`.
    ///
    /// # Errors
    /// If the client has used a related cluster, and this one did not replace it: it lacks writes that were acknowledged there.
    pub(super) fn enter(&self, address: &str, home: &str) -> Result<(), Error> {
        let Some(id) = lineage::parse(home) else { return Ok(()) };
        let mut visited = self.0.lock();
        match visited.iter_mut().find(|(known, _)| lineage::are_related(known, &id)) {
            None => visited.push((id, home.into())),
            Some((known, _)) if *known == id => {}
            Some(newest) if lineage::replaces(&id, &newest.0) => *newest = (id, home.into()),
            Some((_, by)) => {
                return Err(Error::Replaced { address: address.into(), cluster: home.into(), by: by.clone() });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_follows_recoveries_and_never_goes_back() {
        let id = |nonce: u32, generation: u16| format!("{nonce:08x}-{generation:04x}-495f-bc0c-62960525ff88");
        let visited = Visited::default();
        let unrelated = "00000000-0000-0000-0000-000000000007".to_owned();
        for home in [id(1, 5), id(1, 5), id(2, 6), unrelated, id(2, 6)] {
            visited.enter("a:1", &home).unwrap();
        }
        // The replaced cluster, and a second recovery of it.
        for home in [id(1, 5), id(3, 6)] {
            let error = visited.clone().enter("a:1", &home).unwrap_err();
            assert!(matches!(&error, Error::Replaced { cluster, by, .. } if *cluster == home && *by == id(2, 6)));
        }
        visited.enter("a:1", &id(4, 7)).unwrap();
    }
}
