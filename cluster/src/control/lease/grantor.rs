//! The leader's side of the lease protocol.

use std::collections::{BTreeMap, BTreeSet};

use super::at_least;

/// The minimum number of checks for silent nodes per lease duration.
pub const LOOKS_PER_LEASE: u64 = 4;

/// How many lease durations a new member may take to request its first lease.
const LEASES_TO_COME: u64 = 10;

/// The leases that a leader has granted. See the `lease` module for the protocol.
#[derive(Clone, Debug)]
pub struct Grantor {
    /// The maximum lease duration. `spare_us` is the additional grace period for a silent node.
    lease_us: u64,
    spare_us: u64,
    /// A further grace period that applies while the leader's machine is overloaded.
    patience_us: u64,
    leads: Option<Leads>,
}

#[derive(Clone, Debug)]
struct Leads {
    term: u64,
    /// The time by which all leases from earlier leaders have expired.
    before_until_us: u64,
    /// The time of the last check for silent nodes. `attentive_us` is the time since which the checks have run without
    /// a gap.
    looked_us: u64,
    attentive_us: u64,
    nodes: BTreeMap<u64, Note>,
    /// Whether the first check has run. A node that first appears after it has just joined.
    met: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Note {
    /// The incarnation that the other fields describe.
    run: u64,
    shutdown: Shutdown,
    /// Whether this incarnation was granted a lease. If so, it runs the node's devices and can be assigned more.
    is_granted: bool,
    /// The latest time until which this incarnation, or the previous one, may hold its lease.
    until_us: u64,
    /// When the node last requested its lease.
    asked_us: u64,
    /// The node was declared dead, and the outcome of the failover is not known yet.
    failing: bool,
}

/// The shutdown progress that an incarnation has reported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Shutdown {
    #[default]
    None,
    /// The node is about to shut down, and is assigned no new work.
    Announced,
    /// The node has stopped its devices and released its lease. Delayed requests from it are ignored.
    Complete,
}

impl Note {
    /// Switches to a new incarnation, which has reported nothing yet. The previous incarnation may still hold its
    /// lease.
    fn of(&mut self, run: u64) -> &mut Note {
        if self.run != run {
            (self.run, self.shutdown, self.is_granted) = (run, Shutdown::None, false);
        }
        self
    }
}

/// The response to a lease request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Granted for this duration, measured from when the node sent the request.
    Granted { span_us: u64 },
    /// Not now: the node may retry.
    NotNow,
}

impl Grantor {
    /// Creates the state of a node that is not the leader. `lease_us` is the maximum lease duration. `spare_us` is a
    /// grace period after a silent node's lease has expired, so that a node that is merely slow keeps its devices.
    pub fn new(lease_us: u64, spare_us: u64) -> Grantor {
        Grantor { lease_us, spare_us, patience_us: 0, leads: None }
    }

    /// Sets the additional grace period for silent nodes.
    pub fn set_patience(&mut self, patience_us: u64) {
        self.patience_us = patience_us;
    }

    /// Records that this node is the leader in this term, and has applied all entries from earlier leaders. `waited_us`
    /// is the true time between the last message on which those leaders based a lease and this node's election.
    pub fn leads(&mut self, now_us: u64, term: u64, waited_us: u64) {
        if self.leads.as_ref().is_none_or(|leads| leads.term != term) {
            let before_until_us = now_us + at_least(self.lease_us.saturating_sub(waited_us));
            let (looked_us, attentive_us) = (now_us, now_us);
            self.leads =
                Some(Leads { term, before_until_us, looked_us, attentive_us, nodes: BTreeMap::new(), met: false });
        }
    }

    /// Records that this node is not the leader.
    pub fn follows(&mut self) {
        self.leads = None;
    }

    /// Handles a lease request. `run` is the requesting incarnation, which must be the latest that the cluster knows
    /// of. `age_us` is the age, by this node's clock, of the last message with which a quorum acknowledged this node as
    /// the leader.
    pub fn asked(&mut self, now_us: u64, (node, run): (u64, u64), age_us: u64) -> Verdict {
        let Some(leads) = &mut self.leads else { return Verdict::NotNow };
        let note = leads.nodes.entry(node).or_default().of(run);
        if note.shutdown == Shutdown::Complete {
            return Verdict::NotNow;
        }
        note.asked_us = now_us;
        let span_us = self.lease_us.saturating_sub(at_least(age_us));
        if note.failing || span_us == 0 {
            return Verdict::NotNow;
        }
        note.is_granted = true;
        note.until_us = note.until_us.max(now_us + at_least(span_us));
        Verdict::Granted { span_us }
    }

    /// Keeps a node from counting as silent before this time, because it is known to be restarting.
    pub fn expects(&mut self, node: u64, until_us: u64) {
        if let Some(leads) = &mut self.leads {
            let note = leads.nodes.entry(node).or_default();
            note.asked_us = note.asked_us.max(until_us);
        }
    }

    /// Records that this incarnation is about to shut down, and must be assigned no new work.
    pub fn ends(&mut self, node: u64, run: u64) {
        self.record_shutdown(node, run, Shutdown::Announced);
    }

    /// Records that this incarnation has stopped its devices and released its lease. It is never granted another.
    pub fn ended(&mut self, node: u64, run: u64) {
        self.record_shutdown(node, run, Shutdown::Complete);
    }

    fn record_shutdown(&mut self, node: u64, run: u64, shutdown: Shutdown) {
        if let Some(leads) = &mut self.leads {
            let note = leads.nodes.entry(node).or_default().of(run);
            note.shutdown = note.shutdown.max(shutdown);
        }
    }

    /// Returns whether a node has reported that it is shutting down.
    pub fn is_ending(&self, node: u64) -> bool {
        self.shutdown_of(node) != Shutdown::None
    }

    /// Returns whether a node has reported that it has shut down.
    pub fn has_ended(&self, node: u64) -> bool {
        self.shutdown_of(node) == Shutdown::Complete
    }

    fn shutdown_of(&self, node: u64) -> Shutdown {
        let note = self.leads.as_ref().and_then(|leads| leads.nodes.get(&node));
        note.map_or(Shutdown::None, |note| note.shutdown)
    }

    /// Returns the nodes to declare dead. `nodes` pairs each node with its latest incarnation. A node is returned if it
    /// certainly holds no lease, and has either shut down or been silent for too long. It is then granted no lease
    /// until [`Grantor::settled`] reports the outcome. Call this at least [`LOOKS_PER_LEASE`] times per lease duration.
    ///
    /// A node that requested a lease recently is not silent, even if the request was denied for lack of a quorum. Nor
    /// are nodes judged right after this node was paused, because they may only have been waiting for it. `shows_life`
    /// returns whether a node has shown other recent activity, in which case it may still request a lease.
    pub fn give_up(
        &mut self,
        now_us: u64,
        nodes: impl IntoIterator<Item = (u64, u64)>,
        shows_life: impl Fn(u64) -> bool,
    ) -> Vec<u64> {
        let Some(leads) = &mut self.leads else { return Vec::new() };
        if now_us > leads.looked_us + self.lease_us / LOOKS_PER_LEASE {
            leads.attentive_us = now_us;
        }
        leads.looked_us = now_us;
        let nodes: Vec<(u64, u64)> = nodes.into_iter().collect();
        // A node that has just joined has yet to start its devices.
        let asked_us = if leads.met { now_us + LEASES_TO_COME * self.lease_us } else { 0 };
        for (node, _) in &nodes {
            leads.nodes.entry(*node).or_insert(Note { asked_us, ..Note::default() });
        }
        leads.met = true;
        let lately = self.lease_us / 2;
        let is_attentive = now_us >= leads.attentive_us + lately;
        let mut given_up = Vec::new();
        for (node, run) in nodes {
            let note = leads.nodes.entry(node).or_default().of(run);
            // A node that has never sent this leader a request may not know of it yet. A node that is completely silent
            // gets no extra time: the election has already taken long enough.
            let patience_us =
                if note.asked_us == 0 && shows_life(node) { self.lease_us / 2 + self.spare_us } else { 0 };
            let until_us = (note.until_us + self.spare_us).max(leads.before_until_us + patience_us);
            let is_silent = is_attentive && now_us > until_us.max(note.asked_us + lately) + self.patience_us;
            if !note.failing && (is_silent || note.shutdown == Shutdown::Complete) {
                note.failing = true;
                given_up.push(node);
            }
        }
        given_up
    }

    /// Records that this term's decision about a node has been applied, or certainly never will be.
    pub fn settled(&mut self, term: u64, node: u64) {
        if let Some(leads) = self.leads.as_mut().filter(|leads| leads.term == term)
            && let Some(note) = leads.nodes.get_mut(&node)
        {
            note.failing = false;
        }
    }

    /// Returns whether the record for a node describes this incarnation.
    pub fn knows(&self, node: u64, run: u64) -> bool {
        self.leads.as_ref().and_then(|leads| leads.nodes.get(&node)).is_some_and(|note| note.run == run)
    }

    /// Returns the nodes that can be assigned work: as far as this node knows, they hold leases and are not shutting
    /// down. A restarted node counts only after its first request, because until then it may find that it has lost its
    /// data.
    pub fn holders(&self, now_us: u64) -> BTreeSet<u64> {
        let nodes = self.leads.iter().flat_map(|leads| &leads.nodes);
        let goes_on =
            |note: &Note| note.is_granted && !note.failing && note.shutdown == Shutdown::None && note.until_us > now_us;
        nodes.filter(|(_, note)| goes_on(note)).map(|(node, _)| *node).collect()
    }
}
