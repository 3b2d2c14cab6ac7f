//! Runs many random histories in which clocks drift, nodes pause, calls are lost or delayed, and leaders are replaced
//! without knowing it. Two nodes must never believe, at the same true time, that they hold the same device.

use std::collections::BTreeMap;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use super::{LEASE_US, SPARE_US};
use crate::control::lease::{DRIFT_PER_MILLE, Event, Grantor, Holder, Verdict, Voter, at_least, at_most};

const SILENCE_US: u64 = LEASE_US / 2;
/// Any three nodes form a quorum, so two quorums may overlap in only one node.
const NODES: u64 = 5;
const DEVICES: usize = 4;

/// An injected fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mistake {
    /// A lease is measured from the arrival of the response.
    CountsFromTheAnswer,
    /// A new leader assumes that the leases of earlier leaders have expired.
    DoesNotWait,
    /// A deposed leader continues to grant leases.
    GrantsWithoutMajority,
    /// Clocks drift more than the protocol assumes.
    DriftsMore,
    /// The leader does not check the node's count of how often it was declared dead.
    GrantsTheGivenUp,
    /// Voters do not wait, but the new leader assumes that they did.
    ElectsAtOnce,
    /// A leader that was elected by a leadership transfer assumes that its voters waited.
    CountsWithoutWaiting,
    /// A restarted voter assumes that it has acknowledged nothing before.
    ForgetsWhatItHeard,
    /// A node reports its shutdown while it still holds its lease.
    EndsTooEarly,
    /// One incarnation's report is applied to the next incarnation.
    TakesStartsForOne,
}

/// A scheduled event.
#[derive(Clone, Debug)]
enum Next {
    /// A node requests its lease from the node that it believes to be the leader.
    Asks(u64),
    Arrives {
        from: u64,
        at: u64,
        sent_us: u64,
        start: Start,
    },
    Answered {
        node: u64,
        run: u64,
        sent_us: u64,
        span_us: u64,
    },
    /// One of the nodes shuts down gracefully.
    Ends,
    /// The report of a shutdown arrives.
    EndArrives {
        from: u64,
        at: u64,
        start: Start,
    },
    /// A node restarts.
    Starts(u64),
    /// The leader checks for silent nodes.
    Looks(u64),
    /// A leader's decision about an incarnation is committed, if that leader is still in office. `ended` is set if the
    /// incarnation had reported its shutdown.
    Agreed {
        term: u64,
        leader: u64,
        node: u64,
        start: Start,
        ended: bool,
        to: u64,
    },
    /// A node learns of the committed decisions.
    Learns {
        node: u64,
        agreed: usize,
    },
    /// A quorum acknowledges the message that this term's leader sent at `sent`.
    Acknowledged {
        term: u64,
        sent: u64,
    },
    Elected,
    /// A leader learns that it was deposed.
    Deposed {
        node: u64,
        term: u64,
    },
    Pauses,
}

/// A committed decision.
#[derive(Clone, Copy, Debug)]
enum Decision {
    /// Another node has taken over this one's devices.
    GivenUp { node: u64, to: u64 },
    /// A node has restarted.
    Started(u64),
}

/// Identifies an incarnation. `given_up` is the node's own count of how often it was declared dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Start {
    run: u64,
    given_up: u64,
}

struct Node {
    /// How often the node has restarted, and whether it has shut down since.
    run: u64,
    has_ended: bool,
    /// The node's clock: its initial value, and its rate in thousandths of true time.
    began_us: u64,
    rate_per_mille: f64,
    holder: Holder,
    grantor: Grantor,
    voter: Voter,
    /// The term in which the node believes it is the leader, and the send time of the last message that a quorum
    /// acknowledged.
    leads: Option<(u64, u64)>,
    /// How many of the decisions the node knows.
    knows: usize,
    paused_until: u64,
}

struct World {
    random: ChaCha8Rng,
    failpoint: Option<Mistake>,
    now: u64,
    nodes: Vec<Node>,
    /// Ordered by due time, then by scheduling order.
    next: BTreeMap<(u64, u64), Next>,
    planned: u64,
    /// The last elected leader, and its term.
    leader: u64,
    term: u64,
    /// The decisions, in commit order.
    agreed: Vec<Decision>,
    /// How many times devices moved because their node had shut down.
    handed_on: usize,
}

impl World {
    fn new(seed: u64, failpoint: Option<Mistake>) -> World {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let drift = if failpoint == Some(Mistake::DriftsMore) { 150.0 } else { DRIFT_PER_MILLE as f64 };
        let mut began_us = || random.next_u64() % 1_000_000_000;
        let began: [u64; NODES as usize] = std::array::from_fn(|_| began_us());
        let nodes = began
            .into_iter()
            .map(|began_us| Node {
                run: 0,
                has_ended: false,
                began_us,
                rate_per_mille: 1_000.0 + drift * ((random.next_u64() % 2_001) as f64 / 1_000.0 - 1.0),
                holder: Holder::default(),
                // Safety must not depend on waiting for longer than the lease.
                grantor: Grantor::new(LEASE_US, 0),
                voter: Voter::new(began_us, SILENCE_US),
                leads: None,
                knows: 0,
                paused_until: 0,
            })
            .collect();
        let mut world = World {
            random,
            failpoint,
            now: 0,
            nodes,
            next: BTreeMap::new(),
            planned: 0,
            leader: 0,
            term: 0,
            agreed: Vec::new(),
            handed_on: 0,
        };
        (0..NODES).for_each(|node| world.plan(0, Next::Asks(node)));
        (0..NODES).for_each(|node| world.plan(0, Next::Looks(node)));
        world.plan(0, Next::Elected);
        world.plan(0, Next::Pauses);
        world.plan(0, Next::Ends);
        world
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random.next_u64() % bound
    }

    fn plan(&mut self, after: u64, next: Next) {
        self.planned += 1;
        self.next.insert((self.now + after, self.planned), next);
    }

    /// Returns a message delay: usually short, sometimes very long.
    fn delay(&mut self) -> u64 {
        match self.below(10) {
            0 => self.below(600_000),
            _ => self.below(30_000),
        }
    }

    /// Returns the time on a node's clock.
    fn clock(&self, node: u64) -> u64 {
        let node = &self.nodes[node as usize];
        node.began_us + (self.now as f64 * node.rate_per_mille / 1_000.0) as u64
    }

    /// Returns the owner of each device after this many decisions.
    fn owners(&self, agreed: usize) -> [u64; DEVICES] {
        let mut owners = std::array::from_fn(|device| device as u64);
        for decision in &self.agreed[..agreed] {
            if let Decision::GivenUp { node, to } = decision {
                owners.iter_mut().filter(|owner| *owner == node).for_each(|owner| *owner = *to);
            }
        }
        owners
    }

    /// Returns a node's latest incarnation after this many decisions.
    fn start_of(&self, node: u64, agreed: usize) -> Start {
        let mut start = Start { run: 0, given_up: 0 };
        for decision in &self.agreed[..agreed] {
            match decision {
                Decision::GivenUp { node: given_up, .. } => start.given_up += u64::from(*given_up == node),
                Decision::Started(started) => start.run += u64::from(*started == node),
            }
        }
        start
    }

    /// Returns a node's own view of its incarnation.
    fn own_start(&self, node: u64) -> Start {
        let about = &self.nodes[node as usize];
        Start { run: about.run, ..self.start_of(node, about.knows) }
    }

    /// Commits a decision that a leader has proposed.
    fn agree(&mut self, decision: Decision) {
        self.agreed.push(decision);
        let agreed = self.agreed.len();
        self.nodes[self.leader as usize].knows = agreed;
        for other in 0..NODES {
            let delay = self.delay();
            self.plan(delay, Next::Learns { node: other, agreed });
        }
    }

    /// Processes the next event.
    fn step(&mut self) {
        let ((due, _), next) = self.next.pop_first().expect("nodes always ask again");
        self.now = due;
        let of = match &next {
            Next::Asks(node) | Next::Looks(node) => Some(*node),
            Next::Arrives { at, .. } | Next::EndArrives { at, .. } => Some(*at),
            Next::Answered { node, .. } | Next::Learns { node, .. } | Next::Deposed { node, .. } => Some(*node),
            Next::Starts(node) => Some(*node),
            Next::Agreed { .. } | Next::Acknowledged { .. } | Next::Elected | Next::Pauses | Next::Ends => None,
        };
        // A paused node processes the event when it resumes.
        if let Some(left) =
            of.and_then(|node| self.nodes[node as usize].paused_until.checked_sub(self.now)).filter(|l| *l > 0)
        {
            return self.plan(left, next);
        }
        match next {
            Next::Asks(node) => self.asks(node),
            Next::Arrives { from, at, sent_us, start } => self.arrives(from, at, sent_us, start),
            // The request came from an earlier incarnation.
            Next::Answered { node, run, .. } if self.nodes[node as usize].run != run => {}
            Next::Answered { node, sent_us, span_us, .. } => {
                let now_us = self.clock(node);
                let sent_us = if self.failpoint == Some(Mistake::CountsFromTheAnswer) { now_us } else { sent_us };
                self.nodes[node as usize].holder.step(now_us, Event::Granted { sent_us, span_us });
            }
            Next::Looks(node) => self.looks(node),
            Next::Ends => self.ends(),
            Next::EndArrives { from, at, start } => self.end_arrives(from, at, start),
            Next::Starts(node) => {
                self.agree(Decision::Started(node));
                let knows = self.agreed.len();
                let about = &mut self.nodes[node as usize];
                (about.run, about.has_ended, about.holder, about.knows) =
                    (about.run + 1, false, Holder::default(), knows);
            }
            Next::Agreed { term, leader, node, start, ended, to } => {
                if term == self.term {
                    let now = self.start_of(node, self.agreed.len());
                    let other = ended && self.failpoint != Some(Mistake::TakesStartsForOne) && now.run != start.run;
                    if now.given_up == start.given_up && !other {
                        self.handed_on += usize::from(ended);
                        self.agree(Decision::GivenUp { node, to });
                    }
                    self.nodes[leader as usize].grantor.settled(term, node);
                }
            }
            Next::Learns { node, agreed } => {
                let known = &mut self.nodes[node as usize].knows;
                *known = agreed.max(*known);
            }
            Next::Acknowledged { term, sent } => {
                let leader = self.leader as usize;
                // A node that has voted for another leader since does not acknowledge.
                if term == self.term {
                    self.nodes[leader].leads = Some((term, sent));
                    for voter in self.majority(self.leader).into_iter().skip(1) {
                        let now_us = self.clock(voter);
                        self.nodes[voter as usize].voter.hears();
                        self.nodes[voter as usize].voter.heard(now_us, true);
                        let forgets = self.failpoint == Some(Mistake::ForgetsWhatItHeard);
                        if self.below(if forgets { 2 } else { 20 }) == 0 {
                            let since_us = if forgets { 0 } else { now_us };
                            self.nodes[voter as usize].voter = Voter::new(since_us, SILENCE_US);
                        }
                    }
                    // At times no node is reachable for a while.
                    let again = if self.below(10) == 0 { self.below(1_500_000) } else { self.below(100_000) };
                    self.plan(again, Next::Acknowledged { term, sent: self.now });
                }
            }
            Next::Elected => self.is_elected(),
            Next::Deposed { node, term } => {
                if self.nodes[node as usize].leads.is_some_and(|(led, _)| led == term) {
                    self.nodes[node as usize].leads = None;
                    self.nodes[node as usize].grantor.follows();
                }
            }
            Next::Pauses => {
                let (node, span) = (self.below(NODES) as usize, self.below(1_500_000));
                self.nodes[node].paused_until = self.now + span;
                let after = self.below(2_000_000);
                self.plan(after, Next::Pauses);
            }
        }
    }

    fn asks(&mut self, node: u64) {
        let again = 80_000 + self.below(40_000);
        self.plan(again, Next::Asks(node));
        if self.nodes[node as usize].has_ended {
            return;
        }
        let (sent_us, start) = (self.clock(node), self.own_start(node));
        // The request may go to a deposed leader.
        let at = if self.below(4) == 0 { self.below(NODES) } else { self.leader };
        if self.below(10) > 0 {
            let delay = self.delay();
            self.plan(delay, Next::Arrives { from: node, at, sent_us, start });
        }
    }

    fn arrives(&mut self, from: u64, at: u64, sent_us: u64, start: Start) {
        let Some((_, acknowledged)) = self.nodes[at as usize].leads else { return };
        let known = self.start_of(from, self.nodes[at as usize].knows);
        let given_up = start.given_up != known.given_up && self.failpoint != Some(Mistake::GrantsTheGivenUp);
        if given_up || start.run != known.run {
            return;
        }
        let age = (self.now - acknowledged) as f64 * self.nodes[at as usize].rate_per_mille / 1_000.0;
        let age_us = if self.failpoint == Some(Mistake::GrantsWithoutMajority) { 0 } else { age as u64 };
        let now_us = self.clock(at);
        let run = start.run;
        if let Verdict::Granted { span_us } = self.nodes[at as usize].grantor.asked(now_us, (from, run), age_us) {
            self.nodes[at as usize].voter.led(now_us - age_us);
            if self.below(10) > 0 {
                let delay = self.delay();
                self.plan(delay, Next::Answered { node: from, run, sent_us, span_us });
            }
        }
    }

    fn ends(&mut self) {
        let after = self.below(2_000_000);
        self.plan(after, Next::Ends);
        let node = self.below(NODES);
        if self.nodes[node as usize].has_ended {
            return;
        }
        let (now_us, start) = (self.clock(node), self.own_start(node));
        if self.failpoint != Some(Mistake::EndsTooEarly) {
            self.nodes[node as usize].holder.step(now_us, Event::Ended);
        }
        self.nodes[node as usize].has_ended = true;
        // Reported more than once, because the message may be lost.
        for _ in 0..2 {
            let at = if self.below(4) == 0 { self.below(NODES) } else { self.leader };
            let delay = self.delay();
            self.plan(delay, Next::EndArrives { from: node, at, start });
        }
        let down = self.below(800_000);
        self.plan(down, Next::Starts(node));
    }

    fn end_arrives(&mut self, from: u64, at: u64, start: Start) {
        let Some((term, _)) = self.nodes[at as usize].leads else { return };
        let known = self.start_of(from, self.nodes[at as usize].knows);
        let other = start.run != known.run && self.failpoint != Some(Mistake::TakesStartsForOne);
        if start.given_up != known.given_up || other {
            return;
        }
        let now_us = self.clock(at);
        let grantor = &mut self.nodes[at as usize].grantor;
        grantor.ended(from, start.run);
        if let Some(to) = grantor.holders(now_us).into_iter().find(|to| *to != from) {
            let delay = self.delay();
            self.plan(delay, Next::Agreed { term, leader: at, node: from, start, ended: true, to });
        }
    }

    /// Returns a random quorum that includes this node.
    fn majority(&mut self, node: u64) -> Vec<u64> {
        let mut others: Vec<u64> = (0..NODES).filter(|other| *other != node).collect();
        while others.len() > NODES as usize / 2 {
            let left_out = self.below(others.len() as u64) as usize;
            others.remove(left_out);
        }
        others.insert(0, node);
        others
    }

    fn looks(&mut self, leader: u64) {
        let again = 20_000 + self.below(40_000);
        self.plan(again, Next::Looks(leader));
        let Some((term, _)) = self.nodes[leader as usize].leads else { return };
        let now_us = self.clock(leader);
        let runs = (0..NODES).map(|node| (node, self.start_of(node, self.nodes[leader as usize].knows).run));
        let runs: Vec<_> = runs.collect();
        let grantor = &mut self.nodes[leader as usize].grantor;
        let given_up: Vec<_> =
            grantor.give_up(now_us, runs, |_| false).into_iter().map(|node| (node, grantor.has_ended(node))).collect();
        let holders = grantor.holders(now_us);
        for (node, ended) in given_up {
            let start = self.start_of(node, self.nodes[leader as usize].knows);
            match holders.iter().next() {
                Some(to) => {
                    let (delay, to) = (self.delay(), *to);
                    self.plan(delay, Next::Agreed { term, leader, node, start, ended, to });
                }
                None => self.nodes[leader as usize].grantor.settled(term, node),
            }
        }
    }

    /// Lets a random node campaign, after a timeout or a leadership transfer. The node wins if its voters are allowed
    /// to vote.
    fn is_elected(&mut self) {
        let candidate = self.below(NODES);
        let handed_over = self.below(4) == 0;
        let voters = self.majority(candidate);
        let may = |voter: &u64| self.nodes[*voter as usize].voter.may_elect(self.clock(*voter));
        if handed_over || self.failpoint == Some(Mistake::ElectsAtOnce) || voters.iter().all(may) {
            self.elect(candidate, handed_over);
            let after = 50_000 + self.below(4_000_000);
            self.plan(after, Next::Elected);
        } else {
            let after = self.below(100_000);
            self.plan(after, Next::Elected);
        }
    }

    fn elect(&mut self, leader: u64, handed_over: bool) {
        let (old, old_term) = (self.leader, self.term);
        let hears = self.below(2_000_000);
        self.plan(hears, Next::Deposed { node: old, term: old_term });
        (self.leader, self.term) = (leader, self.term + 1);
        let (leader, agreed) = (self.leader as usize, self.agreed.len());
        let mut now_us = self.clock(self.leader);
        if self.failpoint == Some(Mistake::DoesNotWait) {
            now_us = now_us.saturating_sub(at_least(LEASE_US) + SPARE_US);
        }
        // The new leader has applied all entries from earlier leaders.
        self.nodes[leader].knows = agreed;
        self.nodes[leader].leads = Some((self.term, self.now));
        let waited_us = match self.failpoint {
            Some(Mistake::ElectsAtOnce | Mistake::CountsWithoutWaiting) => at_most(SILENCE_US),
            _ if handed_over => 0,
            _ => self.nodes[leader].voter.waited_us(now_us),
        };
        self.nodes[leader].grantor.leads(now_us, self.term, waited_us);
        self.plan(1_000, Next::Acknowledged { term: self.term, sent: self.now });
    }

    /// Returns a device that two nodes believe they hold now, if there is one.
    fn held_twice(&self) -> Option<usize> {
        let thinks = |node: u64, device: usize| {
            let about = &self.nodes[node as usize];
            about.holder.until_us() > self.clock(node) && self.owners(about.knows)[device] == node
        };
        (0..DEVICES).find(|device| (0..NODES).filter(|node| thinks(*node, *device)).count() > 1)
    }
}

/// Returns whether two nodes ever held one device in any of `seeds` histories, and the numbers of failovers caused by
/// silence and by shutdown.
fn held_twice(seeds: u64, failpoint: Option<Mistake>) -> (bool, [usize; 2]) {
    let mut moved = [0; 2];
    for seed in 0..seeds {
        let mut world = World::new(seed, failpoint);
        while world.now < 20_000_000 {
            world.step();
            if world.held_twice().is_some() {
                return (true, moved);
            }
        }
        let given_up = |decision: &&Decision| matches!(decision, Decision::GivenUp { .. });
        moved[0] += world.agreed.iter().filter(given_up).count() - world.handed_on;
        moved[1] += world.handed_on;
    }
    (false, moved)
}

#[test]
fn no_two_nodes_hold_a_device() {
    let (twice, moved) = held_twice(100, None);
    assert!(!twice);
    assert!(moved[0] > 300 && moved[1] > 300, "nodes failed over only {moved:?} times");
}

#[test]
#[ignore = "slow"]
fn mistakes_are_noticed() {
    for failpoint in [
        Mistake::CountsFromTheAnswer,
        Mistake::DoesNotWait,
        Mistake::GrantsWithoutMajority,
        Mistake::DriftsMore,
        Mistake::GrantsTheGivenUp,
        Mistake::ElectsAtOnce,
        Mistake::CountsWithoutWaiting,
        Mistake::ForgetsWhatItHeard,
        Mistake::EndsTooEarly,
        Mistake::TakesStartsForOne,
    ] {
        assert!(held_twice(200, Some(failpoint)).0, "{failpoint:?} was not noticed");
    }
}
