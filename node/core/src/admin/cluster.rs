//! Requests about the cluster's members, settings and certificates. The node that receives a request answers it.

use std::collections::BTreeMap;
use std::time::Duration;

use ringhold_cluster::control::{self, Members};
use ringhold_cluster::placement::settings::{Groups, Weights};
use ringhold_cluster::state::{Command, NodeNumber, Refused, SETTINGS, State, id_text, ranges};
use ringhold_wire::tls::{SigningRequest, unhex};
use ringhold_wire::wire::admin::{
    ActorType, Device, LEASE, Node, Owned, Request, Response, Revoked, Role, STATE_VERSION, Setting, Status,
};
use ringhold_wire::wire::{Code, Failed};
use tokio::time::{Instant, timeout_at};

use super::peers::unexpected;
use crate::membership::Cluster;
use crate::membership::issue::{Issue, Issued};
use crate::membership::protocol::{Message, Reply};

/// How long it may take to agree on a change.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long it may take until other nodes take over the devices of a node that is permanently lost.
const ABANDON_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the leader may take to report which nodes it has heard from.
const HEARD_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest that reading the newest state may take.
const STATUS_LIMIT_MAX: Duration = Duration::from_secs(10);
/// The size of a certificate's serial number (RFC 5280 §4.1.2.2), with room for authorities that exceed it.
const SERIAL_BYTES_MAX: usize = 64;
/// The longest validity of a token: a year.
const TOKEN_VALID_MAX_S: u64 = 366 * 86_400;

/// Answers operators' requests about a cluster, on one of its nodes.
pub(super) struct ClusterAdmin<'a>(pub &'a Cluster);

impl ClusterAdmin<'_> {
    /// Answers a request.
    pub async fn answer(&self, request: Request) -> Result<Response, Failed> {
        match request {
            Request::Status { within_ms } => {
                let within = Duration::from_millis(within_ms).min(STATUS_LIMIT_MAX);
                Ok(Response::Status(Box::new(self.status(within).await)))
            }
            Request::Shards => Ok(Response::Shards(owned(&self.0.state()))),
            Request::Set { name, value } => {
                check_references(&self.0.state(), &name, &value)?;
                self.change(Command::Set { name, value }).await
            }
            Request::Drain { node, draining } => self.change(Command::Drain { node, draining }).await,
            Request::Remove { node } => self.change(Command::Remove { node }).await,
            Request::Forsake { node } => self.abandon(node).await,
            Request::Token { valid_s } => self.token(valid_s, false).await,
            Request::TokenForHolder { valid_s } => self.token(valid_s, true).await,
            Request::Certificate(request) => self.certificate(request).await,
            Request::Revoke { serial, expires_s } => self.revoke(&serial, expires_s).await,
            Request::SetTenant { name, quota } => self.change(Command::SetTenant { name, quota }).await,
            Request::Revoked => {
                let (state, now_s) = (self.0.state(), u64::from(self.0.now_s()));
                let good_still = state.revoked().filter(|(_, expires_s)| *expires_s >= now_s);
                let revoked = good_still.map(|(serial, expires_s)| Revoked { serial: hex::encode(serial), expires_s });
                Ok(Response::Revoked(revoked.collect()))
            }
            Request::AccessTokens => {
                let state = self.0.control().read(CHANGE_TIMEOUT).await.map_err(|why| control_failure(&why))?;
                Ok(Response::AccessTokens(state.access_tokens().collect()))
            }
            // `Admin::about_cluster` answers the others: it knows the node's devices.
            _ => Err(Failed::new(Code::Unavailable, "the node has no devices yet")),
        }
    }

    async fn abandon(&self, node: NodeNumber) -> Result<Response, Failed> {
        self.0.control().abandon(node, CHANGE_TIMEOUT).await?;
        let owns = |state: &State| state.devices_of(node).any(|(device, _)| state.shards_of(device).next().is_some());
        let until = Instant::now() + ABANDON_TIMEOUT;
        loop {
            let seen = self.0.changes();
            if !owns(&self.0.state()) {
                return Ok(Response::Done);
            }
            if timeout_at(until, self.0.changed(seen)).await.is_err() {
                let s = ABANDON_TIMEOUT.as_secs();
                return Err(Failed::new(
                    Code::OutcomeUnknown,
                    format!("no other node has taken over the devices of node {node} within {s} s: try again"),
                ));
            }
        }
    }

    pub(super) async fn change(&self, command: Command) -> Result<Response, Failed> {
        self.require_version(&command)?;
        match self.0.control().propose(command, CHANGE_TIMEOUT).await {
            Ok(Ok(_)) => Ok(Response::Done),
            Ok(Err(refused)) => Err(refusal(&refused)),
            Err(why @ control::Error::Unknown { .. }) => Err(control_failure(&why)),
            Err(why) => Err(control_failure(&why).context("nothing was changed")),
        }
    }

    async fn token(&self, valid_s: u64, for_holder: bool) -> Result<Response, Failed> {
        if valid_s == 0 || valid_s > TOKEN_VALID_MAX_S {
            return Err(Failed::new(
                Code::InvalidRequest,
                format!("a token is valid for 1 s to {} days, not for {valid_s} s", TOKEN_VALID_MAX_S / 86_400),
            ));
        }
        match self.0.issue(Issue::Token { valid_s, for_holder }).await? {
            Issued::Token { text, expires_s } => Ok(Response::Token { text, expires_s }),
            _ => Err(unexpected()),
        }
    }

    async fn certificate(&self, request: SigningRequest) -> Result<Response, Failed> {
        if let Some(grant) = &request.grant
            && self.0.state().tenant_number(&grant.tenant).is_err()
        {
            // Another node may have added the tenant just now.
            let state = self.0.control().read(CHANGE_TIMEOUT).await.map_err(|why| control_failure(&why))?;
            state
                .tenant_number(&grant.tenant)
                .map_err(|why| Failed::new(Code::NotFound, why).context("nothing was issued"))?;
        }
        let ca = &self.0.options.identity.files.ca;
        let authority = std::fs::read_to_string(ca).map_err(|why| {
            Failed::new(Code::Storage, format!("cannot read the authority's certificate {}: {why}", ca.display()))
        })?;
        match self.0.issue(Issue::Certificates(vec![request])).await? {
            Issued::Certificates(mut signed) if signed.len() == 1 => {
                Ok(Response::Certificate { certificate: signed.remove(0), authority })
            }
            _ => Err(unexpected()),
        }
    }

    async fn revoke(&self, serial: &str, expires_s: u64) -> Result<Response, Failed> {
        let bad =
            || Failed::new(Code::InvalidRequest, format!("`{serial}` is not a serial number: write it in hexadecimal"));
        let bytes = unhex(serial).filter(|bytes| bytes.len() <= SERIAL_BYTES_MAX).ok_or_else(bad)?;
        let serial: Vec<u8> = bytes.into_iter().skip_while(|byte| *byte == 0).collect();
        if serial.is_empty() {
            return Err(bad());
        }
        self.change(Command::Revoke { serial, expires_s, now_s: self.0.now_s().into() }).await
    }

    /// Refuses a command that the cluster accepts only once all members have started since an upgrade.
    fn require_version(&self, command: &Command) -> Result<(), Failed> {
        let state = self.0.state();
        let names: Vec<String> = state.not_upgraded(command).map(|member| format!("`{}`", member.name)).collect();
        if names.is_empty() {
            return Ok(());
        }
        let why = format!("these nodes have not started since the upgrade: {}. Start or remove them", names.join(", "));
        Err(Failed::new(Code::UpgradeRequired, why).context("nothing was changed"))
    }

    async fn status(&self, within: Duration) -> Status {
        let control = self.0.control();
        let (read, mut heard) = tokio::join!(biased; control.read(within), self.heard());
        // This covers the leader too, if there is one.
        heard.insert(self.0.number(), 0);
        let state = read.as_ref().map_or_else(|_| control.state(), Clone::clone);
        let figures = control.status();
        let leader = figures.leader;
        Status {
            leader: leader.map(|leader| leader as NodeNumber),
            term: figures.term,
            agreed: read.is_ok(),
            why_not: read.err().map(|why| why.to_string()).unwrap_or_default(),
            last_log: figures.last_log.unwrap_or(0),
            applied: figures.applied.unwrap_or(0),
            snapshot: figures.snapshot.unwrap_or(0),
            nodes: nodes(&state, &figures.members, leader, &heard),
            ..recorded_status(&state, self.0.number())
        }
    }

    /// Returns how long ago the leader heard from each node, in milliseconds.
    pub(super) async fn heard(&self) -> BTreeMap<NodeNumber, u64> {
        let control = self.0.control();
        let state = control.state();
        if self.0.leads() {
            return self.0.heard_here();
        }
        let Some(leader) = control.leader().map(|leader| leader as NodeNumber) else { return BTreeMap::new() };
        match self.0.call_member(&state, leader, &Message::Heard, HEARD_TIMEOUT).await {
            Ok(Reply::Heard(Some(heard))) => heard.into_iter().collect(),
            _ => BTreeMap::new(),
        }
    }
}

/// Returns the part of a cluster's status that its agreed state contains, as the node `asked` reports it.
#[doc(hidden)]
pub fn recorded_status(state: &State, asked: NodeNumber) -> Status {
    let (name, id) = state.cluster.as_ref().map(|c| (c.name.clone(), id_text(&c.id))).unwrap_or_default();
    Status {
        name,
        id,
        asked,
        shards: state.shards.len() as u32,
        nodes: nodes(state, &Members::default(), None, &BTreeMap::new()),
        devices: devices(state),
        types: types(state),
        settings: settings(state),
        ..Status::default()
    }
}

/// Converts the state machine's refusal of a command.
pub(crate) fn refusal(refused: &Refused) -> Failed {
    let code = match refused {
        Refused::NoSuchNode(_) | Refused::NoSuchDevice(_) | Refused::NoSuchSetting(_) => Code::NotFound,
        Refused::BadName { .. } | Refused::BadSetting { .. } | Refused::NoSuchShards { .. } => Code::InvalidRequest,
        _ => Code::Conflict,
    };
    Failed::new(code, refused.to_string())
}

/// Converts a failure to reach agreement.
pub(crate) fn control_failure(error: &control::Error) -> Failed {
    use control::Error::*;
    let code = match error {
        NoLeader { .. } | NotLeader(_) => Code::NoQuorum,
        Unknown { .. } => Code::OutcomeUnknown,
        Interrupted(_) | NoOther => Code::Unavailable,
        Stopped(_) => Code::Internal,
        Log(_) => Code::Storage,
        TooLarge { .. } => Code::InvalidRequest,
        _ => Code::Conflict,
    };
    Failed::new(code, error.to_string())
}

fn nodes(state: &State, members: &Members, leader: Option<u64>, heard: &BTreeMap<NodeNumber, u64>) -> Vec<Node> {
    let counts = state.shard_counts();
    let nodes = state.nodes.iter().map(|(number, member)| {
        let raft = u64::from(*number);
        let devices = state.devices_of(*number);
        let (of_it, shards) = devices.fold((0, 0), |(n, shards), (device, _)| (n + 1, shards + counts[&device]));
        Node {
            number: *number,
            id: id_text(&member.id),
            name: member.name.clone(),
            address: member.address.clone(),
            zone: member.zone.clone(),
            release: member.release.clone(),
            role: match () {
                () if leader == Some(raft) => Role::Leader,
                () if members.voters.contains(&raft) => Role::Voter,
                () if members.addresses.contains_key(&raft) => Role::Learner,
                () => Role::Joining,
            },
            draining: member.draining,
            heard_ms: heard.get(number).copied(),
            devices: of_it,
            shards,
        }
    });
    nodes.collect()
}

fn devices(state: &State) -> Vec<Device> {
    let counts = state.shard_counts();
    let devices = state.devices.iter().map(|(number, device)| Device {
        number: *number,
        node: device.node,
        name: device.about.name.clone(),
        kind: device.about.kind.clone(),
        workers: device.about.workers,
        memory_bytes: device.about.memory_bytes,
        place: device.place().cloned().unwrap_or_default(),
        shards: counts[number],
        term: device.term,
        replicas: device.replicas.clone(),
        in_sync: device.in_sync.iter().copied().collect(),
    });
    devices.collect()
}

fn types(state: &State) -> Vec<ActorType> {
    let types = state.types().into_iter();
    types.map(|((name, layout_hash), nodes)| ActorType { name: name.into(), layout_hash, nodes }).collect()
}

fn settings(state: &State) -> Vec<Setting> {
    let settings = SETTINGS.iter().map(|setting| Setting {
        name: setting.name.into(),
        value: state.settings.get(setting.name).unwrap_or_default(),
        about: setting.about.into(),
        rule: setting.rule.into(),
    });
    settings.chain(of_configurations(state)).collect()
}

/// Returns the read-only settings that a node must share with the cluster to be admitted. `ringhold node upgrade-check`
/// compares a configuration and a binary with them.
fn of_configurations(state: &State) -> impl Iterator<Item = Setting> {
    let lease = state.nodes.values().next().map(|member| format!("{}ms", member.lease_ms));
    let version = state.version().map(|version| version.to_string());
    let facts = [
        (
            LEASE,
            lease,
            "How long a node may be silent before others take over its devices.",
            "the same in the configuration of each node",
        ),
        (
            STATE_VERSION,
            version,
            "The version of the cluster's replicated state. It increases once all nodes have started after an upgrade.",
            "one that the release of each node reads",
        ),
    ];
    let setting = |(name, value, about, rule): (&str, Option<String>, &str, &str)| {
        Some(Setting { name: name.into(), value: value?, about: about.into(), rule: rule.into() })
    };
    facts.into_iter().filter_map(setting)
}

/// Checks that the cluster has every shard and device that a setting names.
fn check_references(state: &State, name: &str, value: &str) -> Result<(), Failed> {
    let of = |missing: String| {
        Err(Failed::new(Code::InvalidRequest, format!("nothing was changed: {name} = `{value}` names {missing}")))
    };
    match name {
        "affinity" => {
            let groups: Groups = value.parse().unwrap_or_default();
            let end = groups.0.iter().flatten().map(|range| range.end).max().unwrap_or(0);
            match state.shards.len() {
                shards if end as usize > shards => of(format!("shard {}, and the last one is {}", end - 1, shards - 1)),
                _ => Ok(()),
            }
        }
        "weights" => {
            let weights: Weights = value.parse().unwrap_or_default();
            match weights.devices.keys().find(|device| !state.devices.contains_key(device)) {
                Some(device) => {
                    of(format!("device {device}, and there is none (`ringhold cluster devices` lists them)"))
                }
                None => Ok(()),
            }
        }
        _ => Ok(()),
    }
}

fn owned(state: &State) -> Vec<Owned> {
    let mut owners: BTreeMap<_, (Vec<u32>, u64)> = BTreeMap::new();
    for (number, shard) in (0..).zip(&state.shards) {
        let (numbers, term) = owners.entry(shard.owner).or_default();
        numbers.push(number);
        *term = shard.term.max(*term);
    }
    owners.into_iter().map(|(device, (numbers, term))| Owned { device, shards: ranges(numbers), term }).collect()
}
