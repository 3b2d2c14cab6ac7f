//! The clusters that a client has connected to, so that it never returns to one that `cluster recover` has replaced.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use ringhold_wire::network::Network;
use ringhold_wire::succession::{self, ClusterId};

use super::{Error, Options};

/// The newest cluster of each [family](succession) that a client has connected to. Clones share the record.
#[derive(Clone, Debug, Default)]
pub(super) struct Visited(Arc<Mutex<Vec<(ClusterId, String)>>>);

impl Visited {
    /// Returns the record that these options share with their clones, so that it also protects a client that is created to replace
    /// another. Programs may list every field of the options, so the record is found by the network that the clones share.
    pub(super) fn of(options: &Options) -> Visited {
        static RECORDS: Mutex<Vec<(Weak<dyn Network>, Visited)>> = Mutex::new(Vec::new());
        let (network, mut records) = (Arc::downgrade(&options.network), RECORDS.lock());
        if let Some((_, visited)) = records.iter().find(|(of, _)| of.ptr_eq(&network)) {
            return visited.clone();
        }
        let visited = Visited::default();
        records.retain(|(of, _)| of.strong_count() > 0);
        records.push((network, visited.clone()));
        visited
    }

    /// Records that the node at `address` belongs to the cluster with the id `home`.
    ///
    /// # Errors
    /// If the client has used a related cluster, and this one did not replace it: it lacks writes that were acknowledged there.
    pub(super) fn enter(&self, address: &str, home: &str) -> Result<(), Error> {
        let Some(id) = succession::parse(home) else { return Ok(()) };
        let mut visited = self.0.lock();
        match visited.iter_mut().find(|(known, _)| succession::are_related(known, &id)) {
            None => visited.push((id, home.into())),
            Some((known, _)) if *known == id => {}
            Some(newest) if succession::replaces(&id, &newest.0) => *newest = (id, home.into()),
            Some((_, by)) => return Err(Error::replaced_cluster(address, home, by)),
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
            let names_both = error.to_string().contains(&format!("{home} was replaced by cluster {}", id(2, 6)));
            assert!(error.is_replaced_cluster() && names_both, "{error}");
        }
        visited.enter("a:1", &id(4, 7)).unwrap();
    }
}
