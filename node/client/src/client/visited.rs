//! The nodes that a client must not use: those of a cluster that `cluster recover` has replaced, and those with a revoked certificate.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quinn::Connection;
use ringhold_wire::network::Network;
use ringhold_wire::succession::{self, ClusterId};
use ringhold_wire::tls::{self, Facts};
use tokio::sync::watch;

use super::{Error, Options};

pub(super) const REVOKED: &str = "the cluster has revoked the certificate of the node at that address";

/// A client's knowledge of the clusters that it has connected to. Clones share the record.
#[derive(Clone, Debug, Default)]
pub(super) struct Visited {
    /// The newest cluster of each [family](succession).
    newest: Arc<Mutex<Vec<(ClusterId, String)>>>,
    /// Serial numbers. None is ever removed, so that no node can undo a revocation.
    revoked: watch::Sender<BTreeSet<Vec<u8>>>,
}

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
        let mut visited = self.newest.lock();
        match visited.iter_mut().find(|(known, _)| succession::are_related(known, &id)) {
            None => visited.push((id, home.into())),
            Some((known, _)) if *known == id => {}
            Some(newest) if succession::replaces(&id, &newest.0) => *newest = (id, home.into()),
            Some((_, by)) => return Err(Error::replaced_cluster(address, home, by)),
        }
        Ok(())
    }

    /// Records the revocations that the node of a connection has announced. Its own is left out: an impostor would not announce it,
    /// and an operator must reach a single node to renew its certificate.
    pub(super) fn learn_revoked(&self, from: &Connection, mut serials: Vec<Vec<u8>>) {
        let own = serial(from);
        serials.retain(|serial| *serial != own && !self.revoked.borrow().contains(serial));
        if !serials.is_empty() {
            self.revoked.send_modify(|revoked| revoked.extend(serials));
        }
    }

    pub(super) fn is_revoked(&self, node: &Connection) -> bool {
        self.revoked.borrow().contains(&serial(node))
    }

    pub(super) async fn until_revoked(&self, node: &Connection) {
        let serial = serial(node);
        let _ = self.revoked.subscribe().wait_for(|revoked| revoked.contains(&serial)).await;
    }
}

/// Returns the serial number of a node's certificate.
fn serial(node: &Connection) -> Vec<u8> {
    tls::shown(node).and_then(|shown| Facts::of(&shown)).map(|facts| facts.serial_number().into()).unwrap_or_default()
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
