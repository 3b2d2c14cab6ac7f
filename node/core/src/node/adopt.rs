//! Devices that the cluster assigns to the node while it runs.
//!
//! When a node fails, each of its devices fails over to a node that has its checkpoints. The device keeps its number,
//! its marks and its lanes, and starts from its last checkpoint, as after any host restart. The only difference is that
//! it has to be added to the devices that already run here.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ringhold_cluster::jobs::on;
use ringhold_cluster::state::{self, DeviceNumber, State};
use ringhold_storage::checkpoints::replica_name;
use tokio::time::timeout;

use crate::config::{self, DeviceKind};
use crate::device::{self, Device, Outlet};
use crate::membership::shards::{ELSEWHERE, ShardSet};
use crate::membership::{Cluster, Comparison};
use crate::messaging::Router;
use crate::node;
use crate::node::factory::{self, DeviceFactory, NewDevice};
use crate::runtime::critical::CriticalTasks;

/// The delay before a failed device start is retried.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// Starts the devices that the cluster assigns to the node.
pub struct DeviceAdopter {
    pub router: Weak<Router>,
    pub cluster: Arc<Cluster>,
    pub maker: Arc<DeviceFactory>,
    pub tasks: Weak<CriticalTasks>,
}

impl DeviceAdopter {
    /// Runs for as long as the node does.
    pub async fn run(self) {
        let mut comparisons = BTreeMap::new();
        loop {
            let seen = self.cluster.changes();
            self.start(&mut comparisons).await;
            // A device that cannot start now may be able to later.
            let _ = timeout(AGAIN_AFTER, self.cluster.changed(seen)).await;
        }
    }

    /// Starts the assigned devices that do not run here yet.
    pub async fn start_assigned(&self) {
        self.start(&mut BTreeMap::new()).await;
    }

    /// `comparisons` tracks the progress of devices that are waiting for a good replica.
    async fn start(&self, comparisons: &mut BTreeMap<DeviceNumber, Comparison>) {
        let (state, own) = (self.cluster.state(), self.cluster.own_devices());
        let Some(router) = self.router.upgrade().filter(|router| !router.draining.load(SeqCst)) else { return };
        router.follow();
        let given = state.adopted_by(self.cluster.number()).into_keys().filter(|number| !own.contains(number));
        let mut waiting = BTreeMap::new();
        for number in given {
            let device = &state.devices[&number];
            if let Err(why) = self.find_copy(&state, number, comparisons).await {
                if self.cluster.waiting_devices.lock().get(&number) != Some(&why) {
                    tracing::warn!(device = device.about.name, "the node waits for {why}");
                }
                waiting.insert(number, why);
                continue;
            }
            comparisons.remove(&number);
            let shards = state.shards_of(number).map(|shard| shard as usize).collect();
            let name = &device.about.name;
            match self.begin(number, device, &shards).await {
                Ok(epoch) => {
                    router.takeovers.fetch_add(1, SeqCst);
                    tracing::warn!(
                        device = name,
                        shards = shards.len(),
                        epoch,
                        "the device now runs on this node, and {}",
                        match epoch {
                            0 => "starts empty: this node has no checkpoint of it",
                            _ => "continues from the last checkpoint on this node",
                        }
                    );
                }
                Err(e) => {
                    tracing::error!(device = name, "the device was assigned to this node, but cannot start: {e}");
                    waiting.insert(number, format!("device `{name}`, which cannot start: {e}"));
                }
            }
        }
        let all_run = waiting.is_empty();
        *self.cluster.waiting_devices.lock() = waiting;
        router.ledger.fail_unresolved();
        if all_run {
            self.cluster.clear_store_damage().await;
        }
    }

    /// Ensures that this node's replica of a device contains everything that was committed. Otherwise returns the
    /// reason to wait.
    async fn find_copy(
        &self,
        state: &State,
        number: DeviceNumber,
        comparisons: &mut BTreeMap<DeviceNumber, Comparison>,
    ) -> Result<(), String> {
        let closed = self.cluster.close_copy(number, state.devices[&number].term).await;
        closed.map_err(|why| format!("its replica of device {number} to be writable: {why}"))?;
        Comparison::of(comparisons, state, number).repair(&self.cluster, state).await
    }

    /// Starts a device. Returns the epoch that it starts from.
    async fn begin(&self, number: DeviceNumber, given: &state::Device, shards: &ShardSet) -> Result<u64, node::Error> {
        let Some(router) = self.router.upgrade() else { return Ok(0) };
        // No other task adds devices while the node runs, and no other task can see this device until it is added to
        // the table.
        let place = router.devices().next()?;
        self.cluster.runs(number, place);
        router.shards().runs(number);
        let state = self.cluster.state();
        let term = |shard: usize| state.shards.get(shard).map_or(0, |shard| shard.term as u32);
        router.shards().take(shards, place, term);
        let mut copying = None;
        let begun = async {
            // The checkpoints may be large, and reading them must not delay the renewal of the node's lease.
            let (maker, begins) = (self.maker.clone(), given.clone());
            let made = on(&*self.maker.jobs, move || make(&maker, number, &begins, place)).await?;
            // This code runs in one of `tasks`. If it kept a strong reference while waiting, dropping the node would
            // abort none of them.
            copying = self.tasks.upgrade().and_then(|tasks| made.copy(&tasks));
            let (device, name) = (&made.device, &given.about.name);
            let say = |why| {
                let why = format!("the initial state of device `{name}` to be replicated: {why}");
                tracing::warn!(device = name, "the node waits for {why}");
                self.cluster.waiting_devices.lock().insert(number, why);
            };
            let committed = device.checkpointing.wait_for_replicas(say).await;
            committed.map_err(|e| device::Error::Checkpoint(name.clone(), e))?;
            Ok::<_, node::Error>(made)
        };
        let begun = begun.await;
        let made = begun.inspect_err(|_| {
            if let Some(copying) = &copying {
                copying.abort();
            }
            router.shards().take(shards, ELSEWHERE, term);
            router.shards().cancel_last();
            self.cluster.cancel_last(number);
        })?;
        introduce(&router, &made.device);
        router.letters.maintain(&made.device, &state);
        made.device.dispatcher.lock().disown_foreign_consumers(&self.cluster.state());
        let mut letters = Vec::new();
        router.add_device(&made.device, &mut letters)?;
        router.settle_undelivered(&made.device.name, letters);
        made.device.release_taken_over(&*router);
        let outlet: Arc<dyn Outlet> = router.clone();
        let epoch = made.device.dispatcher.lock().journal.epoch();
        if let Some(tasks) = self.tasks.upgrade() {
            self.maker.run(made, &outlet, &tasks);
        }
        outlet.room();
        Ok(epoch)
    }
}

fn make(
    maker: &DeviceFactory,
    number: DeviceNumber,
    given: &state::Device,
    index: u16,
) -> Result<NewDevice, node::Error> {
    // A ring kernel needs GPU memory that other devices already use, so a stand-in runs on the CPU. It uses the same
    // kind of host as the node's first device, because a program with in-process devices may be unable to act as a
    // device host.
    let host = maker.config.devices.0.first().map_or(config::Host::Process, |own| own.host);
    let cpu = config::Device { kind: DeviceKind::Cpu, host, ..config::Device::default() };
    let planned = maker.makers.plan(&config::Devices(vec![cpu]))?;
    let (name, kept_as) = (given.about.name.clone(), replica_name(number));
    maker.make(factory::About { name, kept_as, index, number }, &planned[0])
}

/// Synchronizes the lanes between a new device and the running devices, and registers the new device's clients with the
/// session table.
fn introduce(router: &Router, device: &Device) {
    for other in router.devices() {
        for (from, to) in [(&**other, device), (device, &**other)] {
            let taken = to.dispatcher.lock().lanes.taken(from.number);
            from.dispatcher.lock().lanes.skip(to.number, taken);
        }
    }
    let mut dispatcher = device.dispatcher.lock();
    let clients = dispatcher.clients();
    router.sessions.remember(clients.clients(), clients.forgotten(), router.network.steady_us());
}
