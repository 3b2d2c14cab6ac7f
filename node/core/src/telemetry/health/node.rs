//! Collects the facts from which a node's health is decided.

use std::sync::atomic::Ordering::SeqCst;

use ringhold_actor::tenant::Tenant;

use super::copies::missing;
use super::report::Report;
use super::{Facts, Pulse, backups, consumers, disks, handlers};
use crate::messaging::Router;

/// Reports the node's health, and whether it serves clients.
pub fn report(router: &Router, pulse: &Pulse) -> Report {
    report_to(router, pulse, None)
}

/// Like [`report`], optionally without the quotas and consumers of other tenants than this one.
pub fn report_to(router: &Router, pulse: &Pulse, only: Option<Tenant>) -> Report {
    let devices: Vec<_> = router.routes.present().map(|device| device.status()).collect();
    let makes_checkpoints = devices.iter().any(|device| device.checkpoints.is_some());
    let cluster = &router.cluster;
    let (state, own) = (cluster.state(), cluster.number());
    // Devices that have failed over to this node, but have no good replica, or cannot start from it.
    let mut copies_missing: Vec<String> =
        cluster.waiting_devices.lock().values().map(|why| format!("it waits for {why}")).collect();
    let mut warnings = handlers::warnings(&state);
    warnings.extend(router.quota_warnings_of(only));
    warnings.extend(consumers::warnings(&state, only, |of| router.lag_us(of)));
    warnings.extend(backups::warning(
        &router.name.name,
        &router.backups,
        state.last_backup_us(),
        router.network.wall_us(),
    ));
    if makes_checkpoints {
        copies_missing.extend(missing(&state, own));
        copies_missing.extend(disks::waiting(&state, Some(own)));
        warnings.extend(disks::warnings(&state, Some(own)));
    }
    let voters = cluster.control().members().voters;
    let is_learner = !voters.contains(&own.into()) && state.nodes.get(&own).is_some_and(|member| !member.draining);
    let vote_missing = cluster.control().lacks_voters().filter(|_| is_learner).map(|wanted| {
        format!(
            "the node does not vote yet: the cluster has {} of the {wanted} voters that it should have",
            voters.len()
        )
    });
    super::report(Facts {
        draining: router.draining.load(SeqCst),
        no_lease: cluster.lease().is_some_and(|lease| !lease.holds()),
        loop_age: pulse.loop_age(),
        storage_age: pulse.storage_age(),
        memory: router.routes.present().filter_map(|d| Some((d.name.clone(), d.memory_percent()?))).collect(),
        devices,
        shedding: router.shedder.describe(),
        letters_failed: router.letters.store().failed(),
        copies_missing,
        vote_missing,
        warnings,
        damage: router.scrubs.read().map(|scrub| scrub.unrepaired).unwrap_or_default(),
        interrupted: cluster.interrupted(),
        spread: cluster.spread.lock().reasons(cluster.number()),
        certificate_expired: cluster.certificate_expired(),
        clock_differs: cluster.clock_differs().map(|differs| differs.to_string()),
    })
}
