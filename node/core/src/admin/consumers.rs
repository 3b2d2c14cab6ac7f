//! Answers the requests of [consumers](ringhold_wire::wire::events): it changes the cluster's list of them, and reads and acknowledges
//! the events of this node's devices.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold_actor::id::{SHARDS, TypeId};
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::state::{Command, Consumer, ConsumerChange, Opening, Refused};
use ringhold_wire::wire::events::{
    Action, Backlog, CONSUMERS_MAX, Claim, ConsumerInfo, PAGE_BYTES, Page, Position, Request, Response, check_name,
    fenced,
};
use ringhold_wire::wire::{self, Code, Failed, table};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::cluster::CHANGE_TIMEOUT;
use super::{Admin, control_failure, peers, refusal};
use crate::device::Device;

/// How long a read waits for events.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an acknowledgement waits for its checkpoint. The client then repeats it.
const ACK_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a waiting request checks whether the node still serves, and whether its instance is fenced.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long another node has to report its backlogs.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(1);

impl Admin {
    pub(super) async fn about_events(&self, Request { action, tenant }: Request) -> Result<Response, Failed> {
        let tenant = Tenant(tenant);
        match action {
            Action::Open { type_id, name, instance } => self.open_consumer(tenant, type_id, name, instance).await,
            Action::Ready(claim) => {
                let state = self.agreed().await?;
                let is_claimed = |of: Consumer| of.claim == claim && of.opening.tenant == tenant.0;
                if !state.consumers().any(is_claimed) {
                    return Err(fenced());
                }
                self.change_consumer(ConsumerChange::Ready(claim.consumer)).await.map(|()| Response::Done)
            }
            Action::Read { claim, after, bytes_max } => {
                self.read_events((claim, tenant), &after, bytes_max.min(PAGE_BYTES) as usize).await.map(Response::Page)
            }
            Action::Ack { claim, positions } => self.ack_events((claim, tenant), &positions).await.map(Response::Acked),
            Action::List => self.list_consumers(tenant).await.map(Response::Listed),
            Action::Backlogs => Ok(Response::Backlogs(self.backlogs(tenant))),
            Action::Delete { type_name, name } => {
                let missing = || Failed::new(Code::NotFound, format!("`{type_name}` has no consumer `{name}`"));
                let consumer = self.agreed().await?.consumer(tenant.0, &type_name, &name).ok_or_else(missing)?;
                self.change_consumer(ConsumerChange::Delete(consumer.claim.consumer)).await.map(|()| Response::Done)
            }
        }
    }

    async fn open_consumer(
        &self,
        tenant: Tenant,
        type_id: TypeId,
        name: String,
        instance: u64,
    ) -> Result<Response, Failed> {
        check_name(&name).map_err(|why| Failed::new(Code::InvalidRequest, why))?;
        let unknown =
            "cannot open the consumer: the node has no such actor type. `ringhold actor types` lists its types";
        let of = self.router.registry.get(type_id).ok_or_else(|| Failed::new(Code::UnknownType, unknown))?;
        self.require_checkpoints()?;
        let type_name = of.schema.name.clone();
        let opening =
            Opening { tenant: tenant.0, type_id, type_name, name, instance, at_us: self.router.network.wall_us() };
        self.change_consumer(ConsumerChange::Open(opening.clone())).await?;
        let consumer = self.agreed().await?.consumer(tenant.0, &opening.type_name, &opening.name);
        let Consumer { claim, is_ready, .. } =
            consumer.filter(|of| of.opening.instance == instance).ok_or_else(fenced)?;
        Ok(Response::Opened { claim, is_ready })
    }

    async fn change_consumer(&self, change: ConsumerChange) -> Result<(), Failed> {
        match self.router.cluster.control().propose(Command::Consumer(change), CHANGE_TIMEOUT).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(Refused::TooMany { .. })) => Err(Failed::new(
                Code::TooManyConsumers,
                format!("cannot create the consumer: the tenant already has {CONSUMERS_MAX}. Delete some first"),
            )),
            Ok(Err(refused)) => Err(refusal(&refused)),
            Err(why) => Err(control_failure(&why)),
        }
    }

    /// Lists a tenant's consumers, with their backlogs on all nodes.
    async fn list_consumers(&self, tenant: Tenant) -> Result<Vec<ConsumerInfo>, Failed> {
        let state = self.agreed().await?;
        let mut consumers: Vec<Consumer> = state.consumers().filter(|of| of.opening.tenant == tenant.0).collect();
        if consumers.is_empty() {
            return Ok(Vec::new());
        }
        let mut asked = JoinSet::new();
        let devices = state.shards.iter().filter_map(|shard| state.devices.get(&shard.owner?));
        let owners: BTreeSet<_> = devices.map(|device| device.node).collect();
        for node in owners.into_iter().filter(|node| *node != self.router.cluster.number()) {
            let cluster = self.router.cluster.clone();
            let request = table::Request::Events(Request { action: Action::Backlogs, tenant: tenant.0 });
            asked.spawn(
                async move { peers::query(&cluster, node, wire::Request::Table(request), BACKLOG_TIMEOUT).await },
            );
        }
        let mut backlogs = self.backlogs(tenant);
        for answer in asked.join_all().await {
            if let Ok(wire::Response::Table(table::Response::Events(Response::Backlogs(more)))) = answer {
                backlogs.extend(more);
            }
        }
        consumers.sort_by_key(|of| (of.opening.type_name.clone(), of.opening.name.clone()));
        let describe = |Consumer { claim, is_ready, opening }| {
            let mut info = ConsumerInfo::new(opening.type_name, opening.name, opening.at_us, is_ready);
            let mut shards = 0;
            for backlog in backlogs.iter().filter(|backlog| backlog.consumer == claim.consumer) {
                info.unacknowledged += backlog.events;
                info.lag_us = backlog.lag_us.max(info.lag_us);
                shards += backlog.shards;
            }
            info.is_partial = shards < SHARDS;
            info
        };
        Ok(consumers.into_iter().map(describe).collect())
    }

    /// Returns the backlogs of a tenant's consumers on each of the node's devices.
    fn backlogs(&self, tenant: Tenant) -> Vec<Backlog> {
        let now_us = self.router.network.wall_us();
        let devices = self.router.routes.present();
        devices.flat_map(|device| device.dispatcher.lock().events().backlogs(tenant, now_us)).collect()
    }

    /// Returns the next events of all devices, as soon as there are any.
    async fn read_events(
        &self,
        instance: (Claim, Tenant),
        after: &[Position],
        bytes_max: usize,
    ) -> Result<Page, Failed> {
        check_shards(after)?;
        let mut cursor: Box<[u64; SHARDS]> = vec![0; SHARDS].try_into().expect("one for each shard");
        for position in after {
            cursor[usize::from(position.shard)] = position.number;
        }
        let until = Instant::now() + READ_TIMEOUT;
        loop {
            let committed = self.router.commits.notified();
            let devices = self.devices_for_consumers()?;
            let mut page = Page::default();
            for device in &devices {
                device.dispatcher.lock().read_events(
                    instance,
                    &cursor,
                    bytes_max.div_ceil(devices.len()),
                    &mut page,
                )?;
            }
            // Without its lease, the node may not know the last acknowledgements.
            self.require_service()?;
            if !page.is_empty() || Instant::now() >= until {
                return Ok(page);
            }
            let _ = timeout(CHECK_INTERVAL, committed).await;
        }
    }

    /// Raises the positions that are in this node's shards, and returns the shards in which they have become durable.
    async fn ack_events(&self, instance: (Claim, Tenant), positions: &[Position]) -> Result<Vec<u16>, Failed> {
        check_shards(positions)?;
        self.require_service()?;
        let mut waiting = Vec::new();
        for device in self.devices_for_consumers()? {
            let (shards, barrier) = device.dispatcher.lock().ack_events(instance, positions)?;
            if !shards.is_empty() {
                device.checkpointing.hurry();
                waiting.push((device, shards, barrier));
            }
        }
        let until = Instant::now() + ACK_TIMEOUT;
        let mut durable = Vec::new();
        loop {
            let committed = self.router.commits.notified();
            let is_durable = |(device, _, barrier): &mut (&Arc<Device>, _, _)| {
                device.dispatcher.lock().events().is_durable(*barrier)
            };
            durable.extend(waiting.extract_if(.., is_durable).flat_map(|(_, shards, _)| shards));
            if waiting.is_empty() || Instant::now() >= until || self.require_service().is_err() {
                return Ok(durable);
            }
            let _ = timeout(CHECK_INTERVAL, committed).await;
        }
    }

    /// Returns the node's devices, after telling them the newest list of consumers.
    fn devices_for_consumers(&self) -> Result<Vec<&Arc<Device>>, Failed> {
        self.require_checkpoints()?;
        self.router.follow_consumers(&self.router.cluster.state());
        Ok(self.router.routes.present().collect())
    }

    fn require_checkpoints(&self) -> Result<(), Failed> {
        if self.migrator.makes_checkpoints() {
            return Ok(());
        }
        let why = "cannot use consumers: checkpoints are disabled. Turn `checkpoints.enabled` on";
        Err(Failed::new(Code::NoCheckpoints, why))
    }

    fn require_service(&self) -> Result<(), Failed> {
        if self.router.draining.load(SeqCst) {
            return Err(Failed::new(Code::Unavailable, "the node is stopping"));
        }
        if self.router.cluster.lease().is_some_and(|lease| !lease.holds()) {
            return Err(Failed::new(Code::Unavailable, "the node does not hold its lease"));
        }
        Ok(())
    }
}

fn check_shards(positions: &[Position]) -> Result<(), Failed> {
    match positions.iter().find(|position| usize::from(position.shard) >= SHARDS) {
        Some(position) => Err(Failed::new(Code::InvalidRequest, format!("there is no shard {}", position.shard))),
        None => Ok(()),
    }
}
