//! The leader's half of leases.

use std::collections::{BTreeMap, BTreeSet};

use super::at_least;

/// How often per lease the leader has to check for silent nodes, at least.
pub const LOOKS_PER_LEASE: u64 = 4;

/// How many leases a node that has just become a member may take until it asks for its first.
const LEASES_TO_COME: u64 = 10;

/// The leases that a leader has granted. See the module.
#[derive(Clone, Debug)]
pub struct Grantor {
    /// The longest lease, and how much longer a silent node is given.
    lease_us: u64,
    spare_us: u64,
    /// How much longer still, because the leader's machine is overloaded.
    patience_us: u64,
    leads: Option<Leads>,
}

#[derive(Clone, Debug)]
struct Leads {
    term: u64,
    /// Until when leases of earlier leaders may be held.
    before_until_us: u64,
    /// When it last checked for silent nodes, and since when it has done so without a gap.
    looked_us: u64,
    attentive_us: u64,
    nodes: BTreeMap<u64, Note>,
    /// It has checked once: a node that it first sees later has just joined.
    met: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Note {
    /// The start of the node that the other fields are about.
    run: u64,
    parting: Parting,
    /// That start was granted its lease: it runs the node's devices, and can be given more.
    is_granted: bool,
    /// Until when this start of the node, or the one before it, may hold its lease.
    until_us: u64,
    /// When it last asked.
    asked_us: u64,
    /// It was given up, and the outcome is not known yet.
    failing: bool,
}

/// What a start of a node has reported about its shutdown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Parting {
    #[default]
    Stays,
    /// It is about to shut down: nothing more is given to it.
    Ends,
    /// It runs nothing, and holds no lease. A request that it sent earlier and that arrives late is ignored.
    Ended,
}

impl Note {
    /// Switches to another start of the node, which has reported nothing yet. The lease of the earlier start may still be held.
    fn of(&mut self, run: u64) -> &mut Note {
        if self.run != run {
            (self.run, self.parting, self.is_granted) = (run, Parting::Stays, false);
        }
        self
    }
}

/// The answer to a node that asks for its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Granted, for this long from when the node asked.
    Granted { span_us: u64 },
    /// Not now: the node may retry.
    NotNow,
}

impl Grantor {
    /// Creates the state of a node that does not lead. `lease_us`: the longest lease. `spare_us`: how much longer a silent node
    /// is given after its lease must have expired, so that a node that is only slow comes back to everything as it was.
    pub fn new(lease_us: u64, spare_us: u64) -> Grantor {
        Grantor { lease_us, spare_us, patience_us: 0, leads: None }
    }

    /// Gives silent nodes this much more time from now on.
    pub fn set_patience(&mut self, patience_us: u64) {
        self.patience_us = patience_us;
    }

    /// Records that this node leads in this term, and has applied everything that earlier leaders left. `waited_us`: how much
    /// true time had passed, at its election, since the last message on which they based a lease.
    pub fn leads(&mut self, now_us: u64, term: u64, waited_us: u64) {
        if self.leads.as_ref().is_none_or(|leads| leads.term != term) {
            let before_until_us = now_us + at_least(self.lease_us.saturating_sub(waited_us));
            let (looked_us, attentive_us) = (now_us, now_us);
            self.leads =
                Some(Leads { term, before_until_us, looked_us, attentive_us, nodes: BTreeMap::new(), met: false });
        }
    }

    /// Records that this node does not lead, or no longer.
    pub fn follows(&mut self) {
        self.leads = None;
    }

    /// Answers a node that asks for its lease. `run`: the start of the node that asks, which must be the last one that the
    /// cluster knows of. `age_us`: how long ago, by this node's clock, it sent the last message by which a majority has
    /// acknowledged that it leads.
    pub fn asked(&mut self, now_us: u64, (node, run): (u64, u64), age_us: u64) -> Verdict {
        let Some(leads) = &mut self.leads else { return Verdict::NotNow };
        let note = leads.nodes.entry(node).or_default().of(run);
        if note.parting == Parting::Ended {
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

    /// Records that this start of a node is about to shut down: nothing more is given to it.
    pub fn ends(&mut self, node: u64, run: u64) {
        self.parts(node, run, Parting::Ends);
    }

    /// Records that this start of a node runs nothing any more, holds no lease, and will ask for none: it is granted nothing.
    pub fn ended(&mut self, node: u64, run: u64) {
        self.parts(node, run, Parting::Ended);
    }

    fn parts(&mut self, node: u64, run: u64, parting: Parting) {
        if let Some(leads) = &mut self.leads {
            let note = leads.nodes.entry(node).or_default().of(run);
            note.parting = note.parting.max(parting);
        }
    }

    /// Returns whether a node has reported that it is shutting down.
    pub fn is_ending(&self, node: u64) -> bool {
        self.parting_of(node) != Parting::Stays
    }

    /// Returns whether a node has reported that it has shut down.
    pub fn has_ended(&self, node: u64) -> bool {
        self.parting_of(node) == Parting::Ended
    }

    fn parting_of(&self, node: u64) -> Parting {
        let note = self.leads.as_ref().and_then(|leads| leads.nodes.get(&node));
        note.map_or(Parting::Stays, |note| note.parting)
    }

    /// Returns which of these nodes, each with its last start, certainly hold no lease any more and have either been silent for
    /// too long or shut down. They are granted nothing until [`Grantor::settled`] reports the outcome for each. Call this at
    /// least [`LOOKS_PER_LEASE`] times per lease.
    ///
    /// A node that asked lately is not silent, even if it was granted nothing because there was no majority. And if this node was
    /// silent itself, others may only have waited for it. `shows_life`: whether a node has done something else lately, so that it
    /// may yet ask.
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
            // A node that has never asked this leader may not know of it yet. If it is not heard from at all, other nodes have
            // already waited long enough for it: there was an election.
            let patience_us =
                if note.asked_us == 0 && shows_life(node) { self.lease_us / 2 + self.spare_us } else { 0 };
            let until_us = (note.until_us + self.spare_us).max(leads.before_until_us + patience_us);
            let is_silent = is_attentive && now_us > until_us.max(note.asked_us + lately) + self.patience_us;
            if !note.failing && (is_silent || note.parting == Parting::Ended) {
                note.failing = true;
                given_up.push(node);
            }
        }
        given_up
    }

    /// Records that what was decided about a node in this term has been done, or certainly never will be.
    pub fn settled(&mut self, term: u64, node: u64) {
        if let Some(leads) = self.leads.as_mut().filter(|leads| leads.term == term)
            && let Some(note) = leads.nodes.get_mut(&node)
        {
            note.failing = false;
        }
    }

    /// Returns whether what is known of a node is about this start of it.
    pub fn knows(&self, node: u64, run: u64) -> bool {
        self.leads.as_ref().and_then(|leads| leads.nodes.get(&node)).is_some_and(|note| note.run == run)
    }

    /// Returns the nodes to which something can be given: as far as this node knows, they hold leases and are not shutting down.
    /// A restarted node does not count before it has asked: until then it may find that it has lost its data.
    pub fn holders(&self, now_us: u64) -> BTreeSet<u64> {
        let nodes = self.leads.iter().flat_map(|leads| &leads.nodes);
        let goes_on =
            |note: &Note| note.is_granted && !note.failing && note.parting == Parting::Stays && note.until_us > now_us;
        nodes.filter(|(_, note)| goes_on(note)).map(|(node, _)| *node).collect()
    }
}
