//! Dispatches requests about the cluster, and answers those about shard placement and migration.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold_actor::outbox::SHARDS;
use ringhold_cluster::control;
use ringhold_cluster::placement::{self, DeviceLoad, View};
use ringhold_cluster::state::{DeviceNumber, NodeNumber, State};
use ringhold_wire::wire::admin::{self, Load, Migrated, NodePlan, NodeStatus};
use ringhold_wire::wire::{Code, DeviceState, DeviceStatus, Failed, Request, Response, TenantUse};
use tokio::task::JoinSet;

use super::cluster::ClusterAdmin;
use super::peers::{self, unexpected};
use super::{Admin, layouts, program};
use crate::device::Device;
use crate::membership::shards::ShardSet;
use crate::membership::{Cluster, Purpose};
use crate::migration;

/// How long a node has to report its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a quorum may take to confirm the replicated state.
const AGREED_TIMEOUT: Duration = Duration::from_secs(2);

impl Admin {
    /// Answers an operator's request about the cluster.
    pub(super) async fn about_cluster(&self, request: admin::Request) -> Result<admin::Response, Failed> {
        let cluster = &self.router.cluster;
        match request {
            admin::Request::Statuses => Ok(self.statuses(cluster).await),
            admin::Request::Latencies => Ok(self.all_latencies(cluster).await),
            admin::Request::Disks => Ok(admin::Response::Disks(self.disks().await)),
            admin::Request::Scrub => Ok(admin::Response::Scrub(self.router.scrubs.read())),
            admin::Request::Tenants => Ok(self.tenants(cluster).await),
            admin::Request::RemoveTenant { name } => self.remove_tenant(&name).await,
            admin::Request::TenantCount { number } => self.tenant_count(number).await,
            admin::Request::Plan => Ok(admin::Response::Plans(self.plan(cluster).await)),
            admin::Request::Loads => Ok(admin::Response::Loads(self.loads())),
            admin::Request::Balancing => self.balancing(cluster).await,
            admin::Request::Migrate { shards, to } => self.migrate(cluster, shards, to).await,
            admin::Request::BackUp { within_ms } => {
                let begun = self.snapshots.back_up(Duration::from_millis(within_ms)).await?;
                Ok(admin::Response::BackupBegun(Box::new(begun)))
            }
            admin::Request::BackupPart { id, node, device, number } => {
                Ok(admin::Response::BackupPart(self.snapshots.backup_part(id, node, device, number).await?))
            }
            admin::Request::EndBackup { id } => {
                self.snapshots.close_everywhere(id, Purpose::Backup);
                Ok(admin::Response::Done)
            }
            admin::Request::TypeVersions => Ok(admin::Response::TypeVersions(layouts::versions(&self.router.registry))),
            admin::Request::LetterDetails { node, .. } if node != cluster.number() => {
                peers::ask_about_cluster(cluster, node, request).await
            }
            admin::Request::LetterDetails { numbers, tenant, .. } => {
                self.letters.details(numbers, tenant).await.map(admin::Response::LetterDetails)
            }
            admin::Request::Schema { node, layout_hash } => self.find_schema(node, layout_hash).await,
            admin::Request::StoredMessages(of) => self.stored_messages(of).await.map(admin::Response::StoredMessages),
            admin::Request::Remove { node } => self.remove(cluster, node).await,
            request => match program::answer(cluster, &request).await {
                Some(answer) => answer,
                None => ClusterAdmin(cluster).answer(request).await,
            },
        }
    }

    /// Asks all nodes for their status at once.
    async fn statuses(&self, cluster: &Arc<Cluster>) -> admin::Response {
        let at_us = self.router.network.wall_us();
        let mut asked = JoinSet::new();
        for (node, member) in &cluster.state().nodes {
            let (node, name, cluster) = (*node, member.name.clone(), cluster.clone());
            let here = (node == cluster.number()).then(|| Box::new(self.status()));
            asked.spawn(async move {
                let status = match here {
                    Some(status) => Ok(status),
                    None => match peers::query(&cluster, node, Request::Status, STATUS_TIMEOUT).await {
                        Ok(Response::Status(status)) => Ok(status),
                        Ok(_) => Err(unexpected().text),
                        Err(failed) => Err(failed.text),
                    },
                };
                NodeStatus { node, name, status }
            });
        }
        let mut nodes = asked.join_all().await;
        nodes.sort_by_key(|status| status.node);
        admin::Response::Statuses { at_us, nodes }
    }

    /// Collects the latencies of all nodes. Nodes that do not answer are left out.
    async fn all_latencies(&self, cluster: &Arc<Cluster>) -> admin::Response {
        let mut asked = JoinSet::new();
        for node in cluster.state().nodes.keys().copied() {
            let (cluster, here) = (cluster.clone(), (node == cluster.number()).then(|| self.latencies()));
            asked.spawn(async move {
                let latencies = match here {
                    Some(latencies) => latencies,
                    None => match peers::query(&cluster, node, Request::Latencies, STATUS_TIMEOUT).await {
                        Ok(Response::Latencies(latencies)) => latencies,
                        _ => return None,
                    },
                };
                Some((node, latencies))
            });
        }
        let mut nodes: Vec<_> = asked.join_all().await.into_iter().flatten().collect();
        nodes.sort_by_key(|(node, _)| *node);
        admin::Response::Latencies(nodes)
    }

    /// Returns the tenants, with their total usage on all nodes.
    async fn tenants(&self, cluster: &Arc<Cluster>) -> admin::Response {
        let state = cluster.state();
        let mut asked = JoinSet::new();
        for node in state.nodes.keys().copied() {
            let (cluster, here) =
                (cluster.clone(), (node == cluster.number()).then(|| self.router.sessions.tenants().uses()));
            asked.spawn(async move {
                match here {
                    Some(uses) => Ok(uses),
                    None => match peers::query(&cluster, node, Request::TenantUse, STATUS_TIMEOUT).await {
                        Ok(Response::TenantUse(uses)) => Ok(uses),
                        _ => Err(node),
                    },
                }
            });
        }
        let (mut silent, mut sums) = (Vec::new(), BTreeMap::<u8, TenantUse>::new());
        for answer in asked.join_all().await {
            match answer {
                Err(node) => silent.push(node),
                Ok(uses) => uses.into_iter().for_each(|(number, uses)| sums.entry(number).or_default().add(&uses)),
            }
        }
        silent.sort_unstable();
        let tenants = state.tenants().into_iter().map(|tenant| admin::Tenant {
            name: tenant.name,
            quota: tenant.quota,
            uses: sums.remove(&tenant.number).unwrap_or_default(),
        });
        admin::Response::Tenants { tenants: tenants.collect(), silent }
    }

    pub(super) async fn ask_other(
        &self,
        cluster: &Cluster,
        node: NodeNumber,
        request: admin::Request,
    ) -> Result<admin::Response, Failed> {
        match cluster.ask_node(node, Request::Cluster(request)).await? {
            Response::Cluster(response) => Ok(response),
            Response::Failed(failed) => Err(failed),
            _ => Err(unexpected()),
        }
    }

    /// Moves shards of one node to the device `to`. Forwards the request to that node if necessary.
    async fn migrate(
        &self,
        cluster: &Cluster,
        shards: Vec<Range<u32>>,
        to: DeviceNumber,
    ) -> Result<admin::Response, Failed> {
        let state = cluster.state();
        let Some(target) = state.devices.get(&to) else {
            let why = format!("there is no device {to}: `ringhold cluster devices` lists them");
            return Err(Failed::new(Code::NotFound, why));
        };
        let source = source_node(&state, &shards)?;
        if source != cluster.number() {
            return self.ask_other(cluster, source, admin::Request::Migrate { shards, to }).await;
        }
        let numbers = shards.into_iter().flatten().map(|shard| shard as usize);
        let shards: ShardSet = numbers.filter(|shard| *shard < SHARDS).collect();
        let moved = if target.node == source {
            self.migrator.migrate(shards, &target.about.name).await
        } else {
            self.migrator.migrate_to(shards, to).await
        };
        let moved = moved.map_err(|error| migration_failure(&error))?;
        Ok(admin::Response::Migrated(Migrated {
            shards: moved.shards as u32,
            bytes: moved.bytes,
            stood_us: moved.stood.as_micros() as u64,
            took_us: moved.took.as_micros() as u64,
        }))
    }

    /// Plans which shards to move between the devices of all nodes that answer, and reports the nodes that do not.
    async fn plan(&self, cluster: &Arc<Cluster>) -> Vec<NodePlan> {
        let own = cluster.number();
        match self.survey(cluster).await {
            Ok(Survey { state, view, silent }) => {
                let mut plans = vec![NodePlan { node: own, plan: Ok(placement::plan(&state, &view)) }];
                plans.extend(silent.into_iter().map(|(node, why)| NodePlan { node, plan: Err(why) }));
                plans
            }
            Err(why) => {
                let plan = Err(format!("cannot move shards without a quorum of the voters: {why}"));
                vec![NodePlan { node: own, plan }]
            }
        }
    }

    /// Collects the planner's inputs from all nodes that run devices.
    pub(super) async fn survey(&self, cluster: &Arc<Cluster>) -> Result<Survey, control::Error> {
        let own = cluster.number();
        // Read the newest state: another node may have led a move just now.
        let state = cluster.control().read(AGREED_TIMEOUT).await?;
        // A node without devices can neither give nor take shards.
        let others: BTreeSet<NodeNumber> =
            state.devices.values().map(|device| device.node).filter(|node| *node != own).collect();
        let mut asked = JoinSet::new();
        for node in others {
            let cluster = cluster.clone();
            asked.spawn(async move {
                let request = Request::Cluster(admin::Request::Loads);
                let loads = match peers::query(&cluster, node, request, STATUS_TIMEOUT).await {
                    Ok(Response::Cluster(admin::Response::Loads(loads))) => Ok(loads),
                    Ok(_) => Err(unexpected().text),
                    Err(failed) => Err(failed.text),
                };
                (node, loads)
            });
        }
        let (mut loads, mut silent) = (BTreeMap::from([(own, self.loads())]), BTreeMap::new());
        for (node, answer) in asked.join_all().await {
            match answer {
                Ok(devices) => {
                    loads.insert(node, devices);
                }
                Err(why) => {
                    silent.insert(node, why);
                }
            }
        }
        let view = view(&state, loads, cluster.now_s());
        Ok(Survey { state, view, silent })
    }

    /// Returns the load of this node's devices.
    fn loads(&self) -> Vec<Load> {
        let stops = self.router.draining.load(SeqCst);
        let load = |device: &Arc<Device>| {
            let status = device.status();
            let unpacked_bytes = device.dispatcher.lock().unpacked_bytes();
            Load {
                device: device.number,
                movable: !stops && status.state == DeviceState::Running && makes_checkpoints(&status),
                per_second: status.handled_per_s,
                memory_bytes: status.memory_bytes.max(unpacked_bytes),
                shards: busier(
                    status.handled_per_s,
                    &self.router.shards().owned_by(device.index),
                    &device.dispatcher.lock().journal.recent_by_shard(),
                ),
            }
        };
        self.router.routes.present().map(load).collect()
    }
}

/// Returns the one node that owns all of these shards.
fn source_node(state: &State, shards: &[Range<u32>]) -> Result<NodeNumber, Failed> {
    let count = state.shards.len() as u32;
    if shards.is_empty() || shards.iter().any(|range| range.is_empty() || range.end > count) {
        let why = format!("shards are numbered from 0 to {}: choose shards in this range", count - 1);
        return Err(Failed::new(Code::InvalidRequest, why));
    }
    let owner = |shard: u32| Some(state.devices.get(&state.shards[shard as usize].owner?)?.node);
    let Some(source) = owner(shards[0].start) else {
        return Err(Failed::new(Code::Unavailable, "no device owns these shards yet"));
    };
    if let Some(other) = shards.iter().cloned().flatten().find(|shard| owner(*shard) != Some(source)) {
        let why =
            format!("shard {other} is on another node than the first one: move the shards of one device at a time");
        return Err(Failed::new(Code::InvalidRequest, why));
    }
    Ok(source)
}

fn migration_failure(error: &migration::Error) -> Failed {
    use migration::Error::*;
    let code = match error {
        NoDevice(..) => Code::NotFound,
        NoShards | NotOfOne(..) => Code::InvalidRequest,
        Elsewhere(_) | ThereAlready(..) | Table(_) => Code::Conflict,
        NoCheckpoints => Code::NoCheckpoints,
        NotRunning(_) | TooBusy(_) | Node(_) => Code::Unavailable,
        Cut(..) | NotKept(_) => Code::Storage,
    };
    Failed::new(code, error.to_string())
}

/// Returns whether a device's checkpoints succeed. Otherwise it can neither hand over shards nor store new ones.
fn makes_checkpoints(status: &DeviceStatus) -> bool {
    status.checkpoints.as_ref().is_some_and(|checkpoints| checkpoints.failed.is_none())
}

/// The inputs of a plan.
pub(super) struct Survey {
    pub state: Arc<State>,
    pub view: View,
    /// The nodes that did not answer, and why.
    pub silent: BTreeMap<NodeNumber, String>,
}

/// Builds the planner's view of the cluster from the loads that its nodes report.
fn view(state: &State, loads: BTreeMap<NodeNumber, Vec<Load>>, now_s: u32) -> View {
    let mut view = View { now_s, alive: loads.keys().copied().collect(), ..View::default() };
    let mut loads: BTreeMap<DeviceNumber, Load> =
        loads.into_values().flatten().map(|load| (load.device, load)).collect();
    for (number, _) in state.devices.iter().filter(|(_, device)| view.alive.contains(&device.node)) {
        // A device that its node does not report has not started there yet.
        let load = loads.remove(number).unwrap_or_default();
        if !load.movable {
            view.failed.insert(*number);
        }
        let (per_second, memory_used_bytes) = (Some(load.per_second), Some(load.memory_bytes));
        view.devices.insert(*number, DeviceLoad { per_second, memory_used_bytes });
        view.shards.extend(load.shards);
    }
    view
}

/// Returns the shards that are busier than the device's others, with their part of the messages it handles per second.
/// The estimate uses the number of messages that have recently arrived for each shard.
fn busier(per_second: u64, own: &ShardSet, lately: &[u64]) -> Vec<(u32, u64)> {
    let all: u64 = own.iter().map(|shard| lately[shard]).sum();
    let mean = all as f64 / own.len().max(1) as f64;
    // Chance alone puts almost no shard above this: four standard deviations, and some more for small counts.
    let by_chance = mean + 4.0 * mean.sqrt() + 4.0;
    let busier = own.iter().filter(|shard| lately[*shard] as f64 > by_chance);
    let part = |count: u64| (u128::from(per_second) * u128::from(count) / u128::from(all)) as u64;
    busier.map(|shard| (shard as u32, part(lately[shard]))).collect()
}

#[cfg(test)]
mod tests {
    use ringhold_cluster::placement::Barred;
    use ringhold_cluster::state::{Admission, Command, sample};

    use super::*;

    #[test]
    fn a_device_of_which_its_node_says_nothing_neither_gives_nor_takes() {
        let mut state = sample::founded(12);
        let devices = vec![sample::device("cpu0", "cpu"), sample::device("cpu1", "cpu")];
        let admission = Admission { devices, ..sample::admission(sample::member(1), true) };
        state.apply(Command::Admit(admission)).unwrap();
        state.apply(Command::Set { name: "weights".into(), value: "0=3".into() }).unwrap();
        let load = |device| Load { device, movable: true, ..Load::default() };
        let plan = |loads| placement::plan(&state, &view(&state, BTreeMap::from([(1, loads)]), 0));
        assert_eq!(plan(vec![load(0), load(1)]).count(), 3);
        assert_eq!(plan(vec![load(0)]).count(), 0, "device 1 has yet to begin");
        assert_eq!(plan(vec![load(0), Load { movable: false, ..load(1) }]).count(), 0);
        state.apply(Command::Set { name: "weights".into(), value: "0=0".into() }).unwrap();
        let view = view(&state, BTreeMap::from([(1, vec![load(0)])]), 0);
        let nowhere = placement::plan(&state, &view).obstacles;
        let barred = BTreeMap::from([(0, Barred::Weight), (1, Barred::Failed)]);
        assert!(
            matches!(&nowhere[..], [placement::Obstacle::Nowhere { barred: why, .. }] if *why == barred),
            "{nowhere:?}"
        );
    }

    #[test]
    fn a_shard_that_has_more_to_do_than_others_is_known_by_what_has_come_in_for_it() {
        let own: ShardSet = (0..100).collect();
        let mut lately = vec![0; SHARDS];
        assert_eq!(busier(1_000, &own, &lately), []);
        // Small counts are noise, and another device's shards are ignored.
        (lately[7], lately[500]) = (3, 1_000);
        assert_eq!(busier(1_000, &own, &lately), []);
        lately[..100].fill(100);
        (lately[7], lately[8]) = (10_000, 130);
        assert_eq!(busier(19_930, &own, &lately), [(7, 10_000)]);
    }
}
