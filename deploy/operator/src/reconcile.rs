//! The reconciliation loop: observes a cluster, chooses the next step towards the desired state, and executes it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod as KubePod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use kube::api::{ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, Preconditions};
use kube::core::gvk::{GroupVersion, GroupVersionKind};
use kube::runtime::controller::Action;
use kube::{Api, Client, ResourceExt, discovery};
use serde::Deserialize;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::command::{self, Ringhold};
use crate::merge::has;
use crate::next::{Disk, Member, Observed, Pod, Step};
use crate::objects::{self, FOUNDED, FOUNDING, INSTANCE, Names, PORT, STORAGE};
use crate::program::AWAITED;
use crate::resource::{RingholdCluster, Status, Tenant};

/// The field manager name, by which the API server tracks the fields that the operator owns.
const MANAGER: &str = "ringhold-operator";
/// An annotation on every object: the hash of the content that the operator last applied.
const WANTED_HASH: &str = "ringhold.dev/wanted";

/// The requeue intervals: while a change is in progress, while the cluster is settled, and after an error.
const BUSY: Duration = Duration::from_secs(2);
const SETTLED: Duration = Duration::from_secs(30);
const FAILED: Duration = Duration::from_secs(10);
/// The maximum length of a cluster's name. The name and a numeric suffix must fit into a pod label.
const NAME_MAX: usize = 52;
/// The name of the file with the configuration that all nodes share.
const CONFIG: &str = "spec.config";
/// A node that the leader has not heard from for this long is down.
const SILENT_MS: u64 = 5_000;

/// The context that all clusters share.
pub struct Context {
    pub client: Client,
    pub ringhold: Ringhold,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the API server: {0}")]
    Kube(#[from] Box<kube::Error>),
    #[error(transparent)]
    Command(#[from] command::Error),
    #[error("cannot write a temporary file: {0}")]
    File(#[from] std::io::Error),
    #[error("spec.config: {0}")]
    Config(#[from] toml::ser::Error),
    #[error("the secret {secret} is missing. It contains the key that renews certificates: restore it")]
    AuthorityLost { secret: String },
    #[error(
        "the {kind} `{name}` does not belong to this cluster. Delete it, or give the cluster another name. The objects of a deleted \
         cluster with this name are removed automatically"
    )]
    NotOurs { kind: String, name: String },
    #[error(
        "`{name}` cannot be a cluster's name: use at most {NAME_MAX} lower-case letters, digits and dashes, starting with a letter"
    )]
    Name { name: String },
    #[error("spec.storage cannot be changed: restore the value with which the disks were created")]
    Storage,
    #[error(
        "spec.gateway: tokens would travel unencrypted. Set tlsSecret, or publicUrl if an ingress encrypts the connections"
    )]
    GatewayUnencrypted,
    #[error("cannot deploy the ConfigMap `{config_map}`: {why}")]
    Program { config_map: String, why: String },
}

impl Error {
    /// Returns whether the error is caused by an invalid resource, which the user must fix.
    fn is_users(&self) -> bool {
        match self {
            Error::Command(why) => why.is_usage(),
            Error::Name { .. } | Error::Storage | Error::Config(_) | Error::GatewayUnencrypted => true,
            _ => false,
        }
    }
}

impl From<kube::Error> for Error {
    fn from(why: kube::Error) -> Error {
        Error::Kube(Box::new(why))
    }
}

/// One reconciliation round: an observation of a cluster, and the resulting step.
pub struct Round<'a> {
    pub cluster: &'a RingholdCluster,
    pub names: Names,
    pub client: Client,
    pub ringhold: Ringhold,
    pub folder: TempDir,
}

/// The relevant fields of the output of `ringhold cluster status`.
#[derive(Deserialize)]
struct ClusterStatus {
    id: String,
    leader: Option<u32>,
    agreed: bool,
    nodes: Vec<Node>,
}

#[derive(Deserialize)]
struct Node {
    number: u32,
    address: String,
    role: String,
    draining: bool,
    heard_ms: Option<u64>,
    shards: u32,
}

impl Node {
    fn is_up(&self) -> bool {
        self.heard_ms.is_some_and(|ago| ago < SILENT_MS)
    }
}

/// A tenant as `ringhold cluster tenant` prints it.
#[derive(Deserialize)]
struct Tenants {
    tenants: Vec<Value>,
}

pub async fn reconcile(cluster: Arc<RingholdCluster>, context: Arc<Context>) -> Result<Action, Error> {
    if cluster.metadata.deletion_timestamp.is_some() {
        // Kubernetes deletes all owned objects with the resource. Only the disks remain.
        return Ok(Action::await_change());
    }
    let names = Names::of(&cluster);
    let clusters: Api<RingholdCluster> = Api::namespaced(context.client.clone(), &names.namespace);
    // Read the latest status from the API server, because the watch cache may be stale.
    let Some(cluster) = clusters.get_opt(&names.cluster).await? else { return Ok(Action::await_change()) };
    let (client, ringhold) = (context.client.clone(), context.ringhold.clone());
    let round = Round { cluster: &cluster, names, client, ringhold, folder: tempfile::tempdir()? };
    let mut status = cluster.status.clone().unwrap_or_default();
    let outcome = round.advance(&mut status).await;
    let (state, summary, pause) = match &outcome {
        Ok(Step::Settled) => (State::Settled, "all nodes match the spec".into(), SETTLED),
        Ok(Step::Wait(what)) => (State::Busy, format!("waiting for {what}"), BUSY),
        Ok(Step::Stuck(why)) => (State::Failed("NeedsDecision"), why.clone(), FAILED),
        Ok(step) => (State::Busy, round.names.tells(step), BUSY),
        Err(why @ Error::Program { .. }) => (State::Failed("DeployFailed"), why.to_string(), FAILED),
        Err(why) if why.is_users() => (State::Failed("InvalidConfiguration"), why.to_string(), FAILED),
        Err(why) => (State::Failed("Error"), why.to_string(), FAILED),
    };
    if let State::Failed(reason) = &state {
        tracing::warn!(cluster = round.names.cluster, reason, "{summary}");
    }
    status.summary = Some(summary);
    status.selector = Some(round.names.selector());
    status.conditions = conditions(&cluster, &status, &state);
    if cluster.status.as_ref() != Some(&status) {
        let patch = Patch::Merge(json!({"status": status}));
        clusters.patch_status(&round.names.cluster, &PatchParams::default(), &patch).await?;
    }
    Ok(Action::requeue(pause))
}

pub fn after_error(_: Arc<RingholdCluster>, why: &Error, _: Arc<Context>) -> Action {
    tracing::warn!("{why}");
    Action::requeue(FAILED)
}

/// The overall state of the cluster.
enum State {
    Settled,
    Busy,
    Failed(&'static str),
}

fn conditions(cluster: &RingholdCluster, status: &Status, state: &State) -> Vec<Condition> {
    let all_ready = status.ready >= cluster.spec.nodes && status.id.is_some();
    let (busy, failed) = (matches!(state, State::Busy), matches!(state, State::Failed(_)));
    let reason = match state {
        State::Settled => "Settled",
        State::Busy => "Working",
        State::Failed(reason) => reason,
    };
    let ready = if all_ready { "AllNodesReady" } else { "NodesNotReady" };
    let now = [("Ready", all_ready, ready), ("Progressing", busy, reason), ("Degraded", failed, reason)];
    let condition = |(type_, holds, reason): (&str, bool, &str)| {
        let value = if holds { "True" } else { "False" };
        let before = status.conditions.iter().find(|before| before.type_ == type_ && before.status == value);
        Condition {
            type_: type_.into(),
            status: value.into(),
            reason: reason.into(),
            message: status.summary.clone().unwrap_or_default(),
            observed_generation: cluster.metadata.generation,
            last_transition_time: before
                .map_or_else(|| Time(Timestamp::now()), |before| before.last_transition_time.clone()),
        }
    };
    now.into_iter().map(condition).collect()
}

impl Names {
    /// Describes a step for the resource's status.
    fn tells(&self, step: &Step) -> String {
        match step {
            Step::Resize(count) => format!("changing the number of pods to {count}"),
            Step::ReplaceDisk(ordinal) => format!("replacing the lost disk of {}", self.pod(*ordinal)),
            Step::DeleteDisk(ordinal) => format!("deleting the disk of {}", self.pod(*ordinal)),
            Step::Shrink { ordinal, .. } => format!("removing {}", self.pod(*ordinal)),
            Step::Restart { ordinal, .. } => format!("restarting {}", self.pod(*ordinal)),
            Step::RestartTogether => {
                "restarting all nodes together, because the new release has another protocol".into()
            }
            Step::Undrain { ordinal, .. } => format!("letting {} receive shards again", self.pod(*ordinal)),
            Step::Forget { member } => format!("removing the lost node {member} from the cluster"),
            Step::Rebalance => "rebalancing the shards".into(),
            Step::Wait(what) | Step::Stuck(what) => what.clone(),
            Step::Settled => String::new(),
        }
    }
}

fn image_of(pod: Option<&PodSpec>) -> Option<&String> {
    pod?.containers.iter().find(|container| container.name == "ringhold")?.image.as_ref()
}

/// Returns the address of a pod's node.
fn address_of(pod: &KubePod) -> Option<String> {
    let ip = pod.status.as_ref()?.pod_ip.as_ref()?;
    Some(if ip.contains(':') { format!("[{ip}]:{PORT}") } else { format!("{ip}:{PORT}") })
}

/// Returns a stable hash of a value.
pub fn hash(value: &Value) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, value.to_string().as_bytes());
    hex::encode(&digest.as_ref()[..8])
}

impl Round<'_> {
    pub fn folder(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Executes the next step, and returns it.
    async fn advance(&self, status: &mut Status) -> Result<Step, Error> {
        let (names, spec) = (&self.names, &self.cluster.spec);
        let is_name = |text: &str| {
            let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
            text.len() <= NAME_MAX
                && text.starts_with(|first: char| first.is_ascii_lowercase())
                && text.bytes().all(allowed)
        };
        if !is_name(&names.cluster) {
            return Err(Error::Name { name: names.cluster.clone() });
        }
        self.certificates().await?;
        let pods = self.pods().await?;
        let mut common = objects::common_config(names, self.cluster);
        // Configuration errors refer to this file by name.
        std::fs::write(self.folder(CONFIG), toml::to_string(&common)?)?;
        let (members, refusal) = match self.members(&pods).await {
            Err(Error::Command(why)) if why.is_incompatible() => (None, Some(why.to_string())),
            members => (members?, None),
        };
        if let Some(members) = &members {
            status.id = Some(members.id.clone());
        }

        let founds = status.id.is_none() && self.founds().await?;
        if spec.program.is_some() {
            if founds {
                status.program = Some(AWAITED.into());
            }
            if let Some(sections) = common.as_object_mut().filter(|_| status.program.as_deref() == Some(AWAITED)) {
                sections.remove("actors");
            }
        }
        let disks = self.disks(status.id.as_deref()).await?;
        let sets: Api<StatefulSet> = Api::namespaced(self.client.clone(), &names.namespace);
        let there = sets.get_opt(&names.cluster).await?;
        let replicas = there.as_ref().and_then(|set| set.spec.as_ref()?.replicas);
        let replicas = replicas.map_or(spec.nodes, |replicas| replicas as u32);
        self.apply(objects::config_map(names, &common, replicas.max(spec.nodes), founds)?).await?;
        self.apply(objects::service(names)).await?;
        if let Ok(policy) = discovery::group(&self.client, "policy").await {
            let version = format!("policy/{}", policy.preferred_version_or_latest());
            self.apply(objects::disruption_budget(names, &version)).await?;
        }
        if discovery::group(&self.client, "monitoring.coreos.com").await.is_ok() {
            self.apply(objects::service_monitor(names)).await?;
        }
        // A stateful set's disks are immutable, so keep the existing settings and reconcile everything else.
        let storage = json!(spec.storage).to_string();
        let made = there
            .and_then(|set| Some((set.annotations().get(STORAGE)?.clone(), json!(set.spec?.volume_claim_templates?))));
        let is_other_storage = made.as_ref().is_some_and(|(made, _)| *made != storage);
        let set = |replicas| {
            let mut set = objects::stateful_set(names, self.cluster, replicas, &hash(&common));
            set["metadata"]["annotations"][STORAGE] = json!(made.as_ref().map_or(&storage, |(storage, _)| storage));
            if let Some((_, disks)) = &made {
                set["spec"]["volumeClaimTemplates"] = disks.clone();
            }
            set
        };
        self.apply(set(replicas)).await?;

        let applied = sets.get(&names.cluster).await?;
        let seen = applied.status.as_ref().and_then(|status| status.observed_generation);
        let newest = applied.status.as_ref().and_then(|status| status.update_revision.clone());
        let template = applied.spec.as_ref().and_then(|set| set.template.spec.as_ref());
        let mut observed_pods = Vec::new();
        for pod in &pods {
            let Some(observed) = self.observed(pod, newest.as_deref()) else { continue };
            let has_other_protocol =
                observed.is_running && !observed.is_current && self.has_other_protocol(pod, template).await;
            observed_pods.push(Pod { has_other_protocol, ..observed });
        }
        let observed = Observed {
            wanted: spec.nodes,
            replicas,
            pods: observed_pods,
            members: members.filter(|members| members.agreed).map(|members| self.observed_members(&members)),
            refusal,
            disks,
            drained: status.drained.iter().filter_map(|pod| names.ordinal(pod)).collect(),
        };
        status.nodes = observed.pods.len() as u32;
        status.ready = observed.pods.iter().filter(|pod| pod.is_ready).count() as u32;
        if seen != applied.metadata.generation {
            return Ok(Step::Wait("the stateful set to be read".into()));
        }
        // After a joint restart, the gateway must not wait for a node that stays down.
        if observed.members.is_some() && observed.pods.iter().all(|pod| pod.is_current) {
            self.resume_gateway().await?;
        }
        let step = observed.next();
        if !matches!(step, Step::Wait(_) | Step::Stuck(_) | Step::Settled) {
            tracing::info!(cluster = names.cluster, "{}", names.tells(&step));
        }
        match &step {
            Step::Resize(count) => self.apply(set(*count)).await?,
            Step::ReplaceDisk(ordinal) => {
                self.delete_disk(*ordinal).await?;
                self.delete_pod(&pods, *ordinal).await?;
            }
            Step::DeleteDisk(ordinal) => self.delete_disk(*ordinal).await?,
            Step::Shrink { ordinal, member } => {
                let left = self.vacate(status, *ordinal, *member).await?;
                if left > 0 {
                    return Ok(Step::Wait(format!("{left} shards to leave {}", names.pod(*ordinal))));
                }
                if !self.can_vote_without(*member).await? {
                    return Ok(Step::Wait(format!("a quorum without {}", names.pod(*ordinal))));
                }
                self.apply(set(*ordinal)).await?;
            }
            Step::Restart { ordinal, member } => {
                if let Some(member) = member {
                    // Shards that cannot move either fail over to another node or wait for this one.
                    self.vacate(status, *ordinal, *member).await?;
                    if !self.others_are_ready(*ordinal, replicas).await? {
                        return Ok(Step::Wait("the other pods to be ready".into()));
                    }
                }
                self.delete_pod(&pods, *ordinal).await?;
            }
            Step::RestartTogether => {
                // The gateway is a client, and must not send while its nodes stop.
                if !self.stop_gateway().await? {
                    return Ok(Step::Wait("the gateway to stop, before all nodes restart together".into()));
                }
                for pod in observed.pods.iter().filter(|pod| !pod.is_current) {
                    self.delete_pod(&pods, pod.ordinal).await?;
                }
            }
            Step::Undrain { ordinal, member } => {
                self.ask::<Value>(&["node", "drain", &member.to_string(), "--undo"]).await?;
                status.drained.retain(|pod| *pod != names.pod(*ordinal));
            }
            Step::Forget { member } => {
                self.ask::<Value>(&["node", "remove", &member.to_string(), "--yes"]).await?;
                // A future pod with this name will run a new node, so forget the drain.
                status.drained.retain(|pod| names.ordinal(pod).is_some_and(|ordinal| ordinal < replicas));
            }
            Step::Rebalance => {
                let moved: Value = self.ask(&["cluster", "rebalance", "--yes"]).await?;
                // Some nodes are meant to own no shards, for example because of their weight.
                if moved["migrated"].as_array().is_none_or(Vec::is_empty) {
                    return self.settled(status, is_other_storage).await;
                }
            }
            Step::Settled => return self.settled(status, is_other_storage).await,
            // The nodes may be unable to start a revision, and wait for a corrected one.
            Step::Wait(_) if status.program.as_ref().is_some_and(|hash| hash != AWAITED) => {
                self.program(status).await?
            }
            Step::Wait(_) | Step::Stuck(_) => {}
        }
        Ok(step)
    }

    async fn settled(&self, status: &mut Status, is_other_storage: bool) -> Result<Step, Error> {
        self.tenants().await?;
        self.gateway().await?;
        let was_awaited = self.cluster.spec.program.is_some() && status.program.as_deref() == Some(AWAITED);
        self.program(status).await?;
        if was_awaited {
            return Ok(Step::Wait("the nodes to get the configuration of their actors".into()));
        }
        if is_other_storage { Err(Error::Storage) } else { Ok(Step::Settled) }
    }

    /// Checks again whether all other pods are ready, because moving shards may have taken minutes.
    async fn others_are_ready(&self, ordinal: u32, replicas: u32) -> Result<bool, Error> {
        let pods = self.pods().await?;
        let others = pods.iter().filter_map(|pod| self.observed(pod, None)).filter(|pod| pod.ordinal != ordinal);
        Ok(others.filter(|pod| pod.is_ready && !pod.is_ending).count() + 1 >= replicas as usize)
    }

    /// Returns whether a quorum of the voters is up without this member. A draining node keeps its vote until it is
    /// replaced.
    async fn can_vote_without(&self, member: u32) -> Result<bool, Error> {
        let status: ClusterStatus = self.ask(&["cluster", "status"]).await?;
        let voters: Vec<&Node> = status.nodes.iter().filter(|node| matches!(&*node.role, "voter" | "leader")).collect();
        let stay = voters.iter().filter(|node| node.number != member && node.is_up()).count();
        Ok(status.agreed && 2 * stay > voters.len())
    }

    /// Runs a command against the cluster's nodes, at the addresses that [`Round::members`] has found.
    pub async fn ask<T: serde::de::DeserializeOwned>(&self, args: &[&str]) -> Result<T, Error> {
        let addresses = std::fs::read_to_string(self.folder("addresses"))?;
        Ok(self.ask_at(&addresses, args).await?)
    }

    async fn ask_at<T: serde::de::DeserializeOwned>(
        &self,
        addresses: &str,
        args: &[&str],
    ) -> Result<T, command::Error> {
        let connect = ["--config", CONFIG, "--tls", "nodes", "--deadline", "10s", "--address", addresses];
        self.ringhold.run(self.folder.path(), &[args, &connect[..]].concat()).await
    }

    /// Returns whether a pod's image is to be replaced, and its node refuses the operator's protocol.
    async fn has_other_protocol(&self, pod: &KubePod, template: Option<&PodSpec>) -> bool {
        match address_of(pod).filter(|_| image_of(pod.spec.as_ref()) != image_of(template)) {
            Some(address) => self.ask_at::<Value>(&address, &["status"]).await.is_err_and(|why| why.is_incompatible()),
            None => false,
        }
    }

    /// Returns the cluster status that the nodes report, or `None` if no node responds.
    ///
    /// # Errors
    /// If the configuration is invalid. The command reads it before connecting. Also if the nodes have another protocol.
    async fn members(&self, pods: &[KubePod]) -> Result<Option<ClusterStatus>, Error> {
        let addresses: Vec<String> = pods.iter().filter_map(address_of).collect();
        // Before there is any pod, only the configuration is checked.
        let addresses = if addresses.is_empty() { "127.0.0.1:1".into() } else { addresses.join(",") };
        std::fs::write(self.folder("addresses"), addresses)?;
        match self.ask(&["cluster", "status"]).await {
            Ok(status) => Ok(Some(status)),
            Err(Error::Command(why @ command::Error::Failed { .. })) if !why.is_usage() && !why.is_incompatible() => {
                tracing::debug!("{why}");
                Ok(None)
            }
            Err(why) => Err(why),
        }
    }

    fn observed_members(&self, status: &ClusterStatus) -> Vec<Member> {
        let at = |address: &str| {
            let ordinal = self.names.ordinal(address.split('.').next()?)?;
            (self.names.address(ordinal) == address).then_some(ordinal)
        };
        let member = |node: &Node| Member {
            number: node.number,
            ordinal: at(&node.address),
            is_up: node.is_up(),
            is_draining: node.draining,
            leads: status.leader == Some(node.number),
            shards: node.shards,
        };
        status.nodes.iter().map(member).collect()
    }

    async fn pods(&self) -> Result<Vec<KubePod>, Error> {
        let pods: Api<KubePod> = Api::namespaced(self.client.clone(), &self.names.namespace);
        Ok(pods.list(&ListParams::default().labels(&self.names.selector())).await?.items)
    }

    fn observed(&self, pod: &KubePod, newest: Option<&str>) -> Option<Pod> {
        let status = pod.status.clone().unwrap_or_default();
        let is_ready = status.conditions.iter().flatten().any(|one| one.type_ == "Ready" && one.status == "True");
        let containers = status.container_statuses.unwrap_or_default();
        let node = containers.iter().find(|container| container.name == "ringhold");
        Some(Pod {
            ordinal: self.names.ordinal(&pod.name_any())?,
            is_current: pod.labels().get("controller-revision-hash").map(String::as_str) == newest,
            is_running: node.is_some_and(|node| node.state.as_ref().is_some_and(|state| state.running.is_some())),
            is_ready,
            is_ending: pod.metadata.deletion_timestamp.is_some(),
            has_other_protocol: false,
        })
    }

    async fn claims(&self) -> Result<Vec<PersistentVolumeClaim>, Error> {
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.client.clone(), &self.names.namespace);
        Ok(claims.list(&ListParams::default().labels(&self.names.selector())).await?.items)
    }

    /// Returns the cluster's disks, and marks them with the cluster's id, because they outlive the resource.
    async fn disks(&self, id: Option<&str>) -> Result<Vec<Disk>, Error> {
        let api: Api<PersistentVolumeClaim> = Api::namespaced(self.client.clone(), &self.names.namespace);
        let all = self.claims().await?;
        for claim in all.iter().filter(|claim| claim.metadata.deletion_timestamp.is_none()) {
            if let Some(id) = id.filter(|id| claim.annotations().get(FOUNDED).map(String::as_str) != Some(id)) {
                let patch = Patch::Merge(json!({"metadata": {"annotations": {FOUNDED: id}}}));
                gone(api.patch(&claim.name_any(), &PatchParams::default(), &patch).await)?;
            }
        }
        let disk = |claim: &PersistentVolumeClaim| {
            let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
            Some(Disk { ordinal: self.names.ordinal(&claim.name_any())?, is_lost: phase == Some("Lost") })
        };
        Ok(all.iter().filter(|claim| claim.metadata.deletion_timestamp.is_none()).filter_map(disk).collect())
    }

    /// Returns whether the first node must found a cluster. It must not if the disks already contain one.
    async fn founds(&self) -> Result<bool, Error> {
        let files: Api<ConfigMap> = Api::namespaced(self.client.clone(), &self.names.namespace);
        match files.get_opt(&self.names.cluster).await? {
            Some(files) => Ok(files.annotations().contains_key(FOUNDING)),
            None => Ok(!self.claims().await?.iter().any(|claim| claim.annotations().contains_key(FOUNDED))),
        }
    }

    /// Moves a node's shards to other nodes, as far as they have room. Returns the number of remaining shards.
    async fn vacate(&self, status: &mut Status, ordinal: u32, member: u32) -> Result<u32, Error> {
        let pod = self.names.pod(ordinal);
        if !status.drained.contains(&pod) {
            // Record the drain before starting it, so that it is undone even if the operator crashes.
            status.drained.push(pod);
            let clusters: Api<RingholdCluster> = Api::namespaced(self.client.clone(), &self.names.namespace);
            let patch = Patch::Merge(json!({"status": {"drained": status.drained}}));
            clusters.patch_status(&self.names.cluster, &PatchParams::default(), &patch).await?;
        }
        self.ask::<Value>(&["node", "drain", &member.to_string()]).await?;
        self.ask::<Value>(&["cluster", "rebalance", "--yes"]).await?;
        let status: ClusterStatus = self.ask(&["cluster", "status"]).await?;
        Ok(status.nodes.iter().find(|node| node.number == member).map_or(0, |node| node.shards))
    }

    async fn tenants(&self) -> Result<(), Error> {
        if self.cluster.spec.tenants.is_empty() {
            return Ok(());
        }
        let there: Tenants = self.ask(&["cluster", "tenant"]).await?;
        for Tenant { name, actors, memory_bytes, messages_per_second } in &self.cluster.spec.tenants {
            let quota = json!({"actors": actors, "memory_bytes": memory_bytes, "messages_per_s": messages_per_second});
            if there.tenants.iter().any(|tenant| tenant["name"] == **name && has(&tenant["quota"], &quota)) {
                continue;
            }
            let [actors, memory, messages] = [actors, memory_bytes, messages_per_second]
                .map(|limit| limit.map_or_else(|| "none".into(), |limit| limit.to_string()));
            let quotas = ["--actors", &actors, "--memory", &memory, "--messages", &messages, "--yes"];
            self.ask::<Value>(&[&["cluster", "tenant", name], &quotas[..]].concat()).await?;
        }
        Ok(())
    }

    /// Returns an error if an existing object with a name that the cluster needs belongs to another owner.
    pub fn check_ours(&self, kind: &str, there: &impl ResourceExt) -> Result<(), Error> {
        let is_owner = |uid: &String| self.cluster.metadata.uid.as_ref() == Some(uid);
        let owners = there.owner_references();
        let is_left_behind = owners.is_empty() && there.labels().get(INSTANCE) == Some(&self.names.cluster);
        if is_left_behind || owners.iter().any(|owner| is_owner(&owner.uid)) {
            return Ok(());
        }
        Err(Error::NotOurs { kind: kind.into(), name: there.name_any() })
    }

    /// Applies an object, unless it is unchanged since it was last applied.
    pub async fn apply(&self, mut object: Value) -> Result<(), Error> {
        object["metadata"]["annotations"][WANTED_HASH] = hash(&object).into();
        let text = |field: &Value| field.as_str().unwrap_or_default().to_owned();
        let (version, kind, name) =
            (text(&object["apiVersion"]), text(&object["kind"]), text(&object["metadata"]["name"]));
        let version: GroupVersion = version.parse().expect("versions are written here");
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(&version.group, &version.version, &kind));
        let api: Api<DynamicObject> = Api::namespaced_with(self.client.clone(), &self.names.namespace, &resource);
        if let Some(there) = api.get_opt(&name).await? {
            self.check_ours(&kind, &there)?;
            let is_wanted = there.annotations().get(WANTED_HASH).map(String::as_str)
                == object["metadata"]["annotations"][WANTED_HASH].as_str();
            // Revert manual edits, except in the pod template, whose quantities the API server normalizes.
            let parts = if kind == "StatefulSet" || kind == "Deployment" { &[][..] } else { &["data", "spec"] };
            if is_wanted
                && parts.iter().all(|part| object.get(part).is_none_or(|wanted| has(&there.data[*part], wanted)))
            {
                return Ok(());
            }
        }
        tracing::debug!("writes {kind} {name}");
        api.patch(&name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(&object)).await?;
        Ok(())
    }

    async fn delete_pod(&self, pods: &[KubePod], ordinal: u32) -> Result<(), Error> {
        let name = self.names.pod(ordinal);
        let Some(pod) = pods.iter().find(|pod| pod.name_any() == name) else { return Ok(()) };
        // Delete only this pod, not a replacement with the same name.
        let only = Preconditions { uid: pod.uid(), resource_version: None };
        let api: Api<KubePod> = Api::namespaced(self.client.clone(), &self.names.namespace);
        gone(api.delete(&name, &DeleteParams::default().preconditions(only)).await)
    }

    async fn delete_disk(&self, ordinal: u32) -> Result<(), Error> {
        let api: Api<PersistentVolumeClaim> = Api::namespaced(self.client.clone(), &self.names.namespace);
        gone(api.delete(&self.names.disk(ordinal), &DeleteParams::default()).await)
    }
}

/// Treats a deletion as successful if the object is already gone or has been replaced.
pub fn gone<T>(deleted: Result<T, kube::Error>) -> Result<(), Error> {
    match deleted {
        Err(kube::Error::Api(why)) if why.code == 404 || why.code == 409 => Ok(()),
        other => Ok(other.map(drop)?),
    }
}
