//! Detects the disruptions that postpone automatic rebalancing.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use crate::placement::View;
use crate::state::{DeviceNumber, NodeNumber, Settings, State};

/// The leader's current observations of the cluster.
#[derive(Clone, Debug)]
pub struct Seen<'a> {
    pub state: &'a State,
    /// Nodes that the leader has not heard from recently.
    pub silent: BTreeSet<NodeNumber>,
    /// Nodes that are shutting down.
    pub stopping: BTreeSet<NodeNumber>,
    /// Whether a backup is in progress. `moves` is set while a move that the balancer did not request is in progress.
    pub backs_up: bool,
    pub moves: bool,
}

/// A disruption that postpones rebalancing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    /// This node has just become the leader.
    Leads,
    Silent(NodeNumber),
    Stops(NodeNumber),
    /// The node has joined or restarted, or was declared dead or removed.
    Changed(NodeNumber),
    /// The node does not answer queries about its devices.
    Mute(NodeNumber),
    /// The device has too few in-sync replicas.
    Behind(DeviceNumber),
    /// The device can neither release nor receive shards now.
    Fails(DeviceNumber),
    BacksUp,
    Moves,
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Trouble::Leads => f.write_str("the leader has just been elected"),
            Trouble::Silent(node) => write!(f, "node {node} is not responding"),
            Trouble::Stops(node) => write!(f, "node {node} is stopping"),
            Trouble::Changed(node) => write!(f, "node {node} has just started, or was declared dead or removed"),
            Trouble::Mute(node) => write!(f, "node {node} does not report the state of its devices"),
            Trouble::Behind(device) => write!(f, "the checkpoints of device {device} lack a replica"),
            Trouble::Fails(device) => write!(f, "device {device} does not run, or makes no checkpoints"),
            Trouble::BacksUp => f.write_str("a backup is being made"),
            Trouble::Moves => f.write_str("shards are being moved by an operator"),
        }
    }
}

/// Tracks disruptions.
#[derive(Debug, Default)]
pub(super) struct Watch {
    /// The current disruptions and their start times.
    troubles: BTreeMap<Trouble, Duration>,
    /// The most recent disruption, and when it was last observed.
    last: Option<(Trouble, Duration)>,
    /// Each node's latest incarnation, and how often the node was declared dead.
    runs: BTreeMap<NodeNumber, (u64, u64)>,
    owners: Vec<Option<DeviceNumber>>,
    /// The operators' intent: the settings and the set of draining nodes.
    wishes: Option<(Settings, BTreeSet<NodeNumber>)>,
}

impl Watch {
    /// Records the current disruptions, and returns whether the cluster has been quiet for `calm`. Disruptions older
    /// than `lasts` are treated as permanent and ignored.
    pub fn is_quiet(&mut self, now: Duration, seen: &Seen<'_>, calm: Duration, lasts: Duration) -> bool {
        let mut troubles: BTreeSet<Trouble> = self.events(seen.state).collect();
        troubles.extend(seen.silent.iter().map(|node| Trouble::Silent(*node)));
        troubles.extend(seen.stopping.iter().map(|node| Trouble::Stops(*node)));
        troubles.extend(seen.backs_up.then_some(Trouble::BacksUp));
        troubles.extend(seen.moves.then_some(Trouble::Moves));
        troubles.extend(behind(seen).map(Trouble::Behind));
        let is_seen = |trouble: &Trouble| !matches!(trouble, Trouble::Mute(_) | Trouble::Fails(_));
        self.troubles.retain(|trouble, _| troubles.contains(trouble) || !is_seen(trouble));
        for trouble in troubles {
            self.troubles.entry(trouble).or_insert(now);
        }
        self.note(now, lasts, is_seen);
        self.last.is_none_or(|(_, at)| now >= at + calm)
    }

    /// Returns whether planning may proceed: every node and device is either available, or has been unavailable for at
    /// least `lasts` and is left out.
    pub fn all_take_part(
        &mut self,
        now: Duration,
        state: &State,
        view: &View,
        mute: &[NodeNumber],
        lasts: Duration,
    ) -> bool {
        let fails = view.failed.iter().filter(|device| state.devices.contains_key(device));
        let troubles: BTreeSet<Trouble> =
            mute.iter().map(|node| Trouble::Mute(*node)).chain(fails.map(|device| Trouble::Fails(*device))).collect();
        let is_planned = |trouble: &Trouble| matches!(trouble, Trouble::Mute(_) | Trouble::Fails(_));
        self.troubles.retain(|trouble, _| troubles.contains(trouble) || !is_planned(trouble));
        for trouble in troubles {
            self.troubles.entry(trouble).or_insert(now);
        }
        !self.note(now, lasts, is_planned)
    }

    /// Records a temporary disruption that matches `of_kind` as the most recent one. Returns whether there was any.
    fn note(&mut self, now: Duration, lasts: Duration, of_kind: impl Fn(&Trouble) -> bool) -> bool {
        // A backup is never permanent: it always finishes, and needs all devices until then.
        let lasts = |trouble: &Trouble, since: Duration| *trouble != Trouble::BacksUp && now >= since + lasts;
        let acute = |(trouble, since): &(&Trouble, &Duration)| of_kind(trouble) && !lasts(trouble, **since);
        let found = self.troubles.iter().find(acute).map(|(trouble, _)| *trouble);
        self.last = found.map(|trouble| (trouble, now)).or(self.last);
        found.is_some()
    }

    /// Returns the changes of leadership, nodes and shard owners since the last call.
    fn events(&mut self, state: &State) -> impl Iterator<Item = Trouble> + use<> {
        let run = |(node, member): (&NodeNumber, &crate::state::Member)| {
            (*node, (member.incarnation, state.times_given_up(*node)))
        };
        let runs: BTreeMap<_, _> = state.nodes.iter().map(run).collect();
        let before = std::mem::replace(&mut self.runs, runs);
        let all: BTreeSet<NodeNumber> = before.keys().chain(self.runs.keys()).copied().collect();
        let changed: Vec<_> = all.into_iter().filter(|node| before.get(node) != self.runs.get(node)).collect();
        let moved = !before.is_empty() && !state.shards.iter().map(|shard| shard.owner).eq(self.owners.iter().copied());
        self.accept(state);
        let events = match before.is_empty() {
            true => vec![Trouble::Leads],
            false if !changed.is_empty() => changed.into_iter().map(Trouble::Changed).collect(),
            false => moved.then_some(Trouble::Moves).into_iter().collect(),
        };
        events.into_iter()
    }

    /// Accepts the current shard owners as the baseline for detecting moves.
    pub fn accept(&mut self, state: &State) {
        self.owners.clear();
        self.owners.extend(state.shards.iter().map(|shard| shard.owner));
    }

    /// Returns whether the settings or the set of draining nodes have changed since the last call.
    pub fn has_other_wishes(&mut self, state: &State) -> bool {
        let draining = state.nodes.iter().filter(|(_, member)| member.draining).map(|(node, _)| *node).collect();
        let wishes = Some((state.settings.clone(), draining));
        let differ = self.wishes != wishes;
        self.wishes = wishes;
        differ
    }

    /// Returns why rebalancing is postponed, if the cluster has not been quiet for `calm`.
    pub fn waits(&self, now: Duration, calm: Duration) -> Option<String> {
        let (trouble, at) = self.last.filter(|(_, at)| now < *at + calm)?;
        let left = (at + calm - now).as_secs_f64().ceil();
        Some(match self.troubles.contains_key(&trouble) && !matches!(trouble, Trouble::Leads | Trouble::Changed(_)) {
            true => trouble.to_string(),
            false => format!("{trouble}; if nothing else happens, moves begin within {left} s"),
        })
    }
}

/// Returns the devices that have fewer in-sync replicas than the cluster could provide.
fn behind(seen: &Seen<'_>) -> impl Iterator<Item = DeviceNumber> {
    let state = seen.state;
    let is_there = |node: &NodeNumber| !seen.silent.contains(node);
    let serves = |node: &NodeNumber| is_there(node) && state.nodes.get(node).is_some_and(|member| !member.draining);
    let serving = state.nodes.keys().filter(|node| serves(node)).count();
    let counts = state.shard_counts();
    let devices = state.devices.iter().filter(move |(number, device)| {
        // A device that owns no shards and will receive none needs no replicas.
        is_there(&device.node) && (counts[number] > 0 || !device.adopted && serves(&device.node))
    });
    let lacks = move |device: &crate::state::Device| {
        let able = serving + usize::from(!serves(&device.node));
        device.in_sync.iter().filter(|node| is_there(node)).count()
            < able.min(state.settings.replication_factor as usize)
    };
    let numbers: Vec<DeviceNumber> = devices.filter(|(_, device)| lacks(device)).map(|(number, _)| *number).collect();
    numbers.into_iter()
}
