//! Removes a tenant that has no actors, and drops its dead letters.
//!
//! No actor may be created between the count and the removal, because nothing could reach or delete it afterwards. So the tenant's
//! quota is first set to 0 actors, and the deciding count is taken once every device enforces that. The tombstone keeps this quota.

use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::outbox::SHARDS;
use ringhold_actor::tenant::TENANTS_MAX;
use ringhold_cluster::state::{Command, State, Tenant, ranges};
use ringhold_wire::tls::DEFAULT_TENANT;
use ringhold_wire::wire::admin::{self, TenantCount};
use ringhold_wire::wire::{Code, Failed, Request, Response};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::cluster::ClusterAdmin;
use super::{Admin, peers};
use crate::membership::shards::ShardSet;

/// How long a quorum may take to confirm the replicated state, and a node to return its count.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the devices have to adopt the quota.
const ENFORCE_TIMEOUT: Duration = Duration::from_secs(3);
const COUNT_INTERVAL: Duration = Duration::from_millis(50);
/// How long after a removal the dead letters are searched again: for messages that were under way, or after a failure of the disk.
const SEARCH_AGAIN_AFTER: Duration = Duration::from_secs(10);

/// Restores a tenant's quota if the removal is cancelled, for example because its client disconnects.
struct Limited<'a> {
    admin: &'a Admin,
    tenant: Option<Tenant>,
}

impl Drop for Limited<'_> {
    fn drop(&mut self) {
        let Some(Tenant { number, name, quota }) = self.tenant.take() else { return };
        let cluster = self.admin.router.cluster.clone();
        self.admin.migrator.run_with_node(async move {
            if let Err(why) = ClusterAdmin(&cluster).change(Command::LimitTenant { number, actors: quota.actors }).await
            {
                tracing::warn!("the removal of tenant `{name}` was cancelled, and its quota was not restored: {why}");
            }
        });
    }
}

impl Admin {
    pub(super) async fn remove_tenant(&self, name: &str) -> Result<admin::Response, Failed> {
        let kept = |failed: Failed| failed.context(format_args!("tenant `{name}` was not removed"));
        if name == DEFAULT_TENANT {
            return Err(kept(Failed::new(
                Code::InvalidRequest,
                "it is the default for clients whose certificate names no tenant",
            )));
        }
        let cluster = ClusterAdmin(&self.router.cluster);
        let state = self.agreed().await.map_err(kept)?;
        let Some(tenant) = state.tenants().into_iter().find(|tenant| tenant.name == name) else {
            return Err(Failed::new(
                Code::NotFound,
                format!("the cluster has no tenant `{name}`: `ringhold cluster tenant` lists them"),
            ));
        };
        // A tenant that is in use must not notice the attempt.
        self.has_no_actors(&tenant).await.map_err(kept)?;

        let mut limited = Limited { admin: self, tenant: Some(tenant.clone()) };
        let limit = |actors| cluster.change(Command::LimitTenant { number: tenant.number, actors });
        limit(Some(0)).await.map_err(kept)?;
        if let Err(why) = self.stays_without_actors(&tenant).await {
            let restored = limit(tenant.quota.actors).await;
            limited.tenant = None;
            return Err(kept(match restored {
                Ok(_) => why,
                Err(_) => Failed::new(Code::OutcomeUnknown, format!("{why}. {}", quota_advice(name))),
            }));
        }
        let now_us = self.router.network.wall_us();
        let removed = cluster.change(Command::RemoveTenantAt { number: tenant.number, now_us }).await;
        limited.tenant = None;
        removed.map_err(|failed| {
            Failed::new(
                Code::OutcomeUnknown,
                format!("tenant `{name}` may still exist ({failed}). {}", quota_advice(name)),
            )
        })
    }

    /// Waits until no device may create an actor of the tenant, and checks that it has none then.
    async fn stays_without_actors(&self, tenant: &Tenant) -> Result<(), Failed> {
        let until = Instant::now() + ENFORCE_TIMEOUT;
        while self.has_no_actors(tenant).await?.may_create {
            if Instant::now() >= until {
                let s = ENFORCE_TIMEOUT.as_secs();
                let why = format!("not all devices have stopped creating its actors within {s} s: try again");
                return Err(Failed::new(Code::Unavailable, why));
            }
            sleep(COUNT_INTERVAL).await;
        }
        // A worker may have read the former quota just before, and counted its new actor just after.
        sleep(COUNT_INTERVAL).await;
        self.has_no_actors(tenant).await.map(drop)
    }

    /// Checks that every shard is counted, and that none has an actor of the tenant. Returns the sum of all nodes' counts.
    async fn has_no_actors(&self, Tenant { number, name, .. }: &Tenant) -> Result<TenantCount, Failed> {
        let before = self.agreed().await?;
        let (all, silent) = self.count_everywhere(&before, *number).await;
        if all.actors > 0 {
            let actors = if all.actors == 1 { "1 actor".into() } else { format!("{} actors", all.actors) };
            let why = format!("it has {actors}. Delete them first: `ringhold actor delete --tenant {name} --all`");
            return Err(Failed::new(Code::Conflict, why));
        }
        let unknown = |why: String| {
            let advice = format!(
                "Try again when `ringhold cluster status` shows all shards available, after \
                 `ringhold actor delete --tenant {name} --all` if it has any"
            );
            Err(Failed::new(Code::Unavailable, format!("it may still have actors, because {why}. {advice}")))
        };
        if !silent.is_empty() {
            return unknown(format!("these nodes did not answer: {}", silent.join(", ")));
        }
        let counted: ShardSet =
            all.shards.iter().cloned().flatten().map(|shard| shard as usize).filter(|shard| *shard < SHARDS).collect();
        if counted.len() < before.shards.len() {
            let lacking = before.shards.len() - counted.len();
            return unknown(format!("{lacking} shards are moving or on devices that are not running"));
        }
        // Actors that move from a device that is counted late to one that is counted early are in neither count.
        if self.agreed().await?.shards != before.shards {
            return unknown("shards moved during the count".into());
        }
        Ok(all)
    }

    /// Returns the sum of the nodes' counts, and the names of the nodes that gave none.
    async fn count_everywhere(&self, state: &State, number: u8) -> (TenantCount, Vec<String>) {
        let cluster = &self.router.cluster;
        let mut asked = JoinSet::new();
        for (node, member) in state.nodes.iter().filter(|(node, _)| **node != cluster.number()) {
            let (cluster, node, name) = (cluster.clone(), *node, format!("`{}`", member.name));
            asked.spawn(async move {
                let request = Request::Cluster(admin::Request::TenantCount { number });
                match peers::query(&cluster, node, request, ANSWER_TIMEOUT).await {
                    Ok(Response::Cluster(admin::Response::TenantCount(count))) => Ok(count),
                    _ => Err(name),
                }
            });
        }
        let (mut all, mut silent) = (self.count_here(number).await, Vec::new());
        for answer in asked.join_all().await {
            match answer {
                Ok(count) => {
                    all.actors += count.actors;
                    all.shards.extend(count.shards);
                    all.may_create |= count.may_create;
                }
                Err(name) => silent.push(name),
            }
        }
        silent.sort_unstable();
        (all, silent)
    }

    /// Answers [`admin::Request::TenantCount`].
    pub(super) async fn tenant_count(&self, number: u8) -> Result<admin::Response, Failed> {
        match usize::from(number) {
            1..TENANTS_MAX => Ok(admin::Response::TenantCount(self.count_here(number).await)),
            _ => Err(Failed::new(
                Code::InvalidRequest,
                format!("tenants are numbered from 1 to {}, not {number}", TENANTS_MAX - 1),
            )),
        }
    }

    /// Counts a tenant's actors on this node. A device that restarts or moves shards is left out: its count would be incomplete.
    async fn count_here(&self, number: u8) -> TenantCount {
        let (mut count, routes) = (TenantCount::default(), &self.router.routes);
        let devices: Vec<_> = routes.present().cloned().collect();
        for device in devices {
            let Ok(_no_moves) = timeout(Duration::ZERO, device.moves_alone()).await else { continue };
            let runs = || device.is_running() && device.has_running_host();
            if !runs() {
                continue;
            }
            let segment = device.dispatcher.lock().link().segment().clone();
            let of = &segment.tenants().of[usize::from(number)];
            let ([actors_max, _], [actors, _]) = (of.may_have(), of.has());
            if runs() {
                count.actors += actors;
                count.may_create |= actors_max > 0;
                count.shards.extend(ranges(routes.shards().owned_by(device.index).iter().map(|shard| shard as u32)));
            }
        }
        count
    }

    pub(super) async fn agreed(&self) -> Result<Arc<State>, Failed> {
        self.router
            .cluster
            .control()
            .read(ANSWER_TIMEOUT)
            .await
            .map_err(|why| Failed::new(Code::NoQuorum, why.to_string()))
    }

    /// Drops the dead letters of removed tenants: at the start, which covers a node that was away, and after each removal. Never returns.
    pub async fn drop_letters_of_removed(self: Arc<Admin>) {
        let cluster = &self.router.cluster;
        // The tenants of the last search, and whether it was the second one for them and succeeded.
        let (mut searched, mut is_done) = (Vec::new(), true);
        loop {
            let seen = cluster.changes();
            let removed: Vec<u8> = cluster.state().removed_tenants().iter().map(|tenant| tenant.number).collect();
            if is_done && removed == searched {
                cluster.changed(seen).await;
                continue;
            }
            let dropped = self.letters.remove_of_tenants(&removed).await;
            match &dropped {
                Ok(0) => {}
                Ok(letters) => tracing::info!(letters, "dropped the dead letters of removed tenants"),
                Err(why) => tracing::warn!("cannot drop the dead letters of removed tenants yet: {why}"),
            }
            is_done = dropped.is_ok() && removed == searched;
            searched = removed;
            if !is_done {
                sleep(SEARCH_AGAIN_AFTER).await;
            }
        }
    }
}

fn quota_advice(name: &str) -> String {
    format!(
        "Its quota is 0 actors now: repeat the removal, or set another with `ringhold cluster tenant {name} --actors COUNT`"
    )
}
