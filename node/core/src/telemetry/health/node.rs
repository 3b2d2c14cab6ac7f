//! Reads the facts from which health is decided off a node.

use std::sync::atomic::Ordering::SeqCst;

use super::copies::missing;
use super::report::Report;
use super::{Facts, Pulse};
use crate::messaging::Router;

/// Reports the node's health, and whether it serves clients.
pub fn report(router: &Router, pulse: &Pulse) -> Report {
    let devices: Vec<_> = router.routes.present().map(|device| device.status()).collect();
    let makes_checkpoints = devices.iter().any(|device| device.checkpoints.is_some());
    let cluster = &router.cluster;
    super::report(Facts {
        draining: router.draining.load(SeqCst),
        no_lease: cluster.lease().is_some_and(|lease| !lease.holds()),
        loop_age: pulse.loop_age(),
        storage_age: pulse.storage_age(),
        memory: router.routes.present().filter_map(|d| Some((d.name.clone(), d.memory_percent()?))).collect(),
        devices,
        shedding: router.shedder.describe(),
        letters_failed: router.letters.store().failed(),
        copies_missing: if makes_checkpoints {
            missing(&cluster.state(), cluster.number())
        } else {
            Default::default()
        },
        interrupted: cluster.interrupted(),
        spread: cluster.spread.lock().reasons(cluster.number()),
        certificate_expired: cluster.certificate_expired(),
        clock_differs: cluster.clock_differs().map(|differs| differs.to_string()),
    })
}
