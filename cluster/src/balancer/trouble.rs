//! What keeps shards from moving.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use crate::placement::View;
use crate::state::{DeviceNumber, NodeNumber, Settings, State};

/// What the leader sees.
#[derive(Clone, Debug)]
pub struct Seen<'a> {
    pub state: &'a State,
    /// Nodes that it has not heard from for a moment.
    pub silent: BTreeSet<NodeNumber>,
    /// Nodes that are shutting down.
    pub stopping: BTreeSet<NodeNumber>,
    /// A backup is being made, or shards move that the balancer did not ask for.
    pub backs_up: bool,
    pub moves: bool,
}

/// A reason to leave shards where they are for now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    /// This node has just become the leader.
    Leads,
    Silent(NodeNumber),
    Stops(NodeNumber),
    /// It has joined, started again, was given up or removed.
    Changed(NodeNumber),
    /// Its node does not answer questions about its devices.
    Mute(NodeNumber),
    /// Not all nodes that should have its checkpoints have them.
    Behind(DeviceNumber),
    /// It cannot give or take shards now.
    Fails(DeviceNumber),
    BacksUp,
    Moves,
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Trouble::Leads => f.write_str("the leader has just been elected"),
            Trouble::Silent(node) => write!(f, "node {node} is not heard from"),
            Trouble::Stops(node) => write!(f, "node {node} is stopping"),
            Trouble::Changed(node) => write!(f, "node {node} has just started, or was given up or removed"),
            Trouble::Mute(node) => write!(f, "node {node} does not say how its devices are"),
            Trouble::Behind(device) => write!(f, "the checkpoints of device {device} lack a copy"),
            Trouble::Fails(device) => write!(f, "device {device} does not run, or makes no checkpoints"),
            Trouble::BacksUp => f.write_str("a backup is being made"),
            Trouble::Moves => f.write_str("shards are being moved by an operator"),
        }
    }
}

/// Watches for troubles.
#[derive(Debug, Default)]
pub(super) struct Watch {
    /// What there is now, and since when.
    troubles: BTreeMap<Trouble, Duration>,
    /// The last one, and when it was there last.
    last: Option<(Trouble, Duration)>,
    /// The last start of each node, and how often it was given up.
    runs: BTreeMap<NodeNumber, (u64, u64)>,
    owners: Vec<Option<DeviceNumber>>,
    /// What operators want: the settings, and which nodes are to be emptied.
    wishes: Option<(Settings, BTreeSet<NodeNumber>)>,
}

impl Watch {
    /// Records what there is, and returns whether it has been quiet for so long.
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

    /// Returns whether all nodes and devices could take part in a plan, or have not for so long that it is made without them.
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

    /// Notes a trouble of this kind that is not permanent, if there is one.
    fn note(&mut self, now: Duration, lasts: Duration, of_kind: impl Fn(&Trouble) -> bool) -> bool {
        // A backup ends by itself, and needs all devices until then.
        let lasts = |trouble: &Trouble, since: Duration| *trouble != Trouble::BacksUp && now >= since + lasts;
        let acute = |(trouble, since): &(&Trouble, &Duration)| of_kind(trouble) && !lasts(trouble, **since);
        let found = self.troubles.iter().find(acute).map(|(trouble, _)| *trouble);
        self.last = found.map(|trouble| (trouble, now)).or(self.last);
        found.is_some()
    }

    /// Returns what has happened since the last look.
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

    /// Takes the owners of all shards for what they should be.
    pub fn accept(&mut self, state: &State) {
        self.owners.clear();
        self.owners.extend(state.shards.iter().map(|shard| shard.owner));
    }

    /// Returns whether operators want something else than at the last look.
    pub fn has_other_wishes(&mut self, state: &State) -> bool {
        let draining = state.nodes.iter().filter(|(_, member)| member.draining).map(|(node, _)| *node).collect();
        let wishes = Some((state.settings.clone(), draining));
        let differ = self.wishes != wishes;
        self.wishes = wishes;
        differ
    }

    /// Says why nothing moves, if it has not been quiet for so long.
    pub fn waits(&self, now: Duration, calm: Duration) -> Option<String> {
        let (trouble, at) = self.last.filter(|(_, at)| now < *at + calm)?;
        let left = (at + calm - now).as_secs_f64().ceil();
        Some(match self.troubles.contains_key(&trouble) && !matches!(trouble, Trouble::Leads | Trouble::Changed(_)) {
            true => trouble.to_string(),
            false => format!("{trouble}; if nothing else happens, moves begin within {left} s"),
        })
    }
}

/// Returns devices whose checkpoints are on fewer nodes than they could be.
fn behind(seen: &Seen<'_>) -> impl Iterator<Item = DeviceNumber> {
    let state = seen.state;
    let is_there = |node: &NodeNumber| !seen.silent.contains(node);
    let serves = |node: &NodeNumber| is_there(node) && state.nodes.get(node).is_some_and(|member| !member.draining);
    let serving = state.nodes.keys().filter(|node| serves(node)).count();
    let counts = state.shard_counts();
    let devices = state.devices.iter().filter(move |(number, device)| {
        // One without shards that gets none needs no copies.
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
