//! Which nodes vote: a pure decision. The leader applies it, and clients use it to predict the effect of a drain or a removal.
//!
//! The number of voters is odd, because an even number tolerates no more failures than the next lower odd number, and
//! needs a larger quorum. Healthy voters are not replaced, because the cluster tolerates fewer failures during each
//! change.
//!
//! A draining node keeps its vote until it is replaced or removed. Otherwise, draining one of three nodes would leave a
//! single voter, whose loss would stop the cluster although two nodes are up.
//!
//! A node votes only once it has nearly caught up with the log, because decisions would otherwise wait for it. And a
//! majority of the new voters always [follows](follow): a change that these cannot agree on would stop the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A voter that has been silent for longer than this is replaced, if a replacement is available.
pub const LOST_AFTER: Duration = Duration::from_secs(30);
/// The maximum number of entries by which a node may lag and still become a voter.
pub const BEHIND_MAX: u64 = 64;

/// The properties of a member that affect the choice of voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The failure domain.
    pub zone: String,
    /// The node is not about to leave.
    pub serving: bool,
    pub presence: Presence,
}

/// Whether a member could take part in a commit now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// The member has responded recently, and is at most [`BEHIND_MAX`] entries behind.
    Follows,
    /// It is silent, or is still catching up.
    Behind,
    /// The member has been silent for longer than [`LOST_AFTER`].
    Lost,
}

impl Candidate {
    /// Returns how urgently this voter should be replaced: 2 if lost, 1 if draining, and otherwise 0.
    fn weakness(&self) -> u8 {
        if self.presence == Presence::Lost { 2 } else { u8::from(!self.serving) }
    }

    /// Ranks voters for removal when their number shrinks: voters that take no part in decisions go first.
    fn is_dispensable(&self) -> u8 {
        match self.presence {
            Presence::Lost => 3,
            Presence::Behind => 2,
            Presence::Follows => u8::from(!self.serving),
        }
    }
}

/// Returns whether a quorum of these voters could commit an entry now.
pub fn follow(members: &BTreeMap<u64, Candidate>, voters: &BTreeSet<u64>) -> bool {
    let follows = |number: &&u64| members.get(number).is_some_and(|member| member.presence == Presence::Follows);
    2 * voters.iter().filter(follows).count() > voters.len()
}

/// Returns the new voter set, whose size is odd and at most `most` (an odd number). The current voters, `present`, stay
/// as long as they are members. A lost or draining voter is replaced by a member that is serving and up to date, if
/// there is one.
///
/// Ties are broken in favour of zones with the fewest voters, then of low node numbers.
pub fn choose(members: &BTreeMap<u64, Candidate>, present: &BTreeSet<u64>, most: u32) -> BTreeSet<u64> {
    let weakness = |number: &u64| members[number].weakness();
    let mut chosen: BTreeSet<u64> = present.iter().copied().filter(|number| members.contains_key(number)).collect();
    let able = members.iter().filter(|(_, member)| member.serving && member.presence == Presence::Follows);
    let mut spare: BTreeSet<u64> = able.map(|(number, _)| *number).collect();
    spare.retain(|number| !chosen.contains(number));

    let target = wanted(chosen.len(), spare.len(), most);
    if target == 0 {
        // A voter must remain to commit the removal of the last one.
        return present.clone();
    }
    while chosen.len() < target
        && let Some(next) = best(members, &chosen, &spare)
    {
        spare.remove(&next);
        chosen.insert(next);
    }
    while chosen.len() > target {
        // Break ties by the zone with the most voters, then by the highest number.
        let worst = chosen
            .iter()
            .copied()
            .max_by_key(|number| (members[number].is_dispensable(), crowd(members, &chosen, *number), *number));
        chosen.remove(&worst.expect("there are more than enough"));
    }
    let mut weak: Vec<u64> = chosen.iter().copied().filter(|number| weakness(number) > 0).collect();
    weak.sort_by_key(|number| std::cmp::Reverse(weakness(number)));
    for number in weak {
        let mut others = chosen.clone();
        others.remove(&number);
        let Some(next) = best(members, &others, &spare) else { break };
        spare.remove(&next);
        others.insert(next);
        chosen = others;
    }
    chosen
}

/// Returns how many nodes should vote once all have caught up. `spare` is the number of members that neither vote nor drain.
pub fn wanted(voters: usize, spare: usize, most: u32) -> usize {
    odd_up_to((voters + spare).min(most as usize))
}

fn odd_up_to(count: usize) -> usize {
    if count.is_multiple_of(2) { count.saturating_sub(1) } else { count }
}

/// Returns the best node in `spare` to add to `chosen`.
fn best(members: &BTreeMap<u64, Candidate>, chosen: &BTreeSet<u64>, spare: &BTreeSet<u64>) -> Option<u64> {
    spare.iter().copied().min_by_key(|number| (crowd(members, chosen, *number), *number))
}

/// Returns how many other nodes in `chosen` share this node's zone. A node without a zone shares it with none.
fn crowd(members: &BTreeMap<u64, Candidate>, chosen: &BTreeSet<u64>, number: u64) -> usize {
    let zone = &members[&number].zone;
    let same = |other: &&u64| **other != number && !zone.is_empty() && members[other].zone == *zone;
    chosen.iter().filter(same).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn live(zone: &str) -> Candidate {
        Candidate { zone: zone.into(), serving: true, presence: Presence::Follows }
    }

    fn lost() -> Candidate {
        Candidate { presence: Presence::Lost, ..live("") }
    }

    /// A member that is briefly silent, or still lacks much of the log.
    fn behind() -> Candidate {
        Candidate { presence: Presence::Behind, ..live("") }
    }

    fn draining() -> Candidate {
        Candidate { serving: false, ..live("") }
    }

    fn members(all: &[(u64, Candidate)]) -> BTreeMap<u64, Candidate> {
        all.iter().cloned().collect()
    }

    fn plain(numbers: impl IntoIterator<Item = u64>) -> BTreeMap<u64, Candidate> {
        numbers.into_iter().map(|number| (number, live(""))).collect()
    }

    fn chosen(members: &BTreeMap<u64, Candidate>, present: &[u64], most: u32) -> Vec<u64> {
        choose(members, &present.iter().copied().collect(), most).into_iter().collect()
    }

    #[test]
    fn a_growing_cluster_has_one_three_five_or_seven() {
        let mut present = vec![1];
        for (count, voters) in [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (6, 5), (7, 7), (8, 7), (20, 7)] {
            present = chosen(&plain(1..=count), &present, 7);
            assert_eq!(present, (1..=voters).collect::<Vec<_>>(), "of {count}");
        }
        assert_eq!(chosen(&plain(1..=20), &[1], 3), [1, 2, 3]);
        assert_eq!(chosen(&plain(1..=20), &[1], 1), [1]);
    }

    #[test]
    fn voters_stay_as_long_as_they_serve() {
        assert_eq!(chosen(&plain(1..=9), &[4, 6, 9], 3), [4, 6, 9]);
        let zones = members(&[(1, live("a")), (2, live("a")), (3, live("a")), (4, live("b")), (5, live("c"))]);
        assert_eq!(chosen(&zones, &[1, 2, 3], 3), [1, 2, 3], "a better zone is no reason");
    }

    #[test]
    fn a_voter_that_is_lost_is_replaced_but_never_just_removed() {
        let mut three = plain(1..=3);
        three.insert(3, lost());
        assert_eq!(chosen(&three, &[1, 2, 3], 3), [1, 2, 3], "there is no replacement");
        three.insert(4, behind());
        assert_eq!(chosen(&three, &[1, 2, 3], 3), [1, 2, 3], "a node that could not vote yet is no replacement");
        three.insert(4, live(""));
        assert_eq!(chosen(&three, &[1, 2, 3], 3), [1, 2, 4]);
        three.insert(3, behind());
        assert_eq!(chosen(&three, &[1, 2, 3], 3), [1, 2, 3], "it may come back");
        let mut five = plain(1..=6);
        five.insert(1, lost());
        five.insert(2, lost());
        assert_eq!(chosen(&five, &[1, 2, 3, 4, 5], 5), [2, 3, 4, 5, 6], "one is there for one of them");
    }

    #[test]
    fn a_node_that_drains_votes_until_another_takes_its_place_or_it_is_removed() {
        let mut nodes = plain(1..=4);
        nodes.insert(2, draining());
        assert_eq!(chosen(&nodes, &[1, 2, 3], 3), [1, 3, 4]);
        nodes.remove(&4);
        assert_eq!(chosen(&nodes, &[1, 2, 3], 3), [1, 2, 3], "two nodes of three go on without the third");
        nodes.insert(3, draining());
        assert_eq!(chosen(&nodes, &[1, 2, 3], 3), [1, 2, 3]);
        nodes.insert(3, live(""));
        nodes.remove(&2);
        assert_eq!(chosen(&nodes, &[1, 2, 3], 3), [1], "it was removed, and two are no better than one");
        assert_eq!(chosen(&nodes, &[1], 3), [1]);
        nodes.insert(1, lost());
        assert_eq!(chosen(&nodes, &[1, 2, 3], 3), [3], "the one that is there stays");
        nodes.insert(1, draining());
        assert_eq!(chosen(&nodes, &[1], 3), [3]);
        assert_eq!(chosen(&members(&[(1, draining())]), &[1], 5), [1], "the last one votes to its end");
        assert_eq!(chosen(&BTreeMap::new(), &[1], 5), [1], "before the first is known");
        let mut five = plain(1..=5);
        five.insert(4, draining());
        assert_eq!(chosen(&five, &[1, 2, 3, 4, 5], 5), [1, 2, 3, 4, 5]);
        five.insert(5, lost());
        assert_eq!(chosen(&five, &[1, 2, 3, 4, 5], 3), [1, 2, 3], "where fewer are to vote, those that stay");
    }

    #[test]
    fn fewer_voters_are_those_that_are_there_and_apart() {
        let mut nodes = plain(1..=5);
        nodes.insert(1, lost());
        assert_eq!(chosen(&nodes, &[1, 2, 3, 4, 5], 3), [2, 3, 4]);
        let zones = members(&[(1, live("a")), (2, live("a")), (3, live("a")), (4, live("b")), (5, live("c"))]);
        assert_eq!(chosen(&zones, &[1, 2, 3, 4, 5], 3), [1, 4, 5]);
    }

    #[test]
    fn a_node_votes_once_it_has_the_log() {
        let mut nodes = plain(1..=3);
        nodes.insert(3, behind());
        assert_eq!(chosen(&nodes, &[1], 3), [1], "decisions would wait for what it is sent");
        nodes.insert(3, live(""));
        assert_eq!(chosen(&nodes, &[1], 3), [1, 2, 3]);
    }

    /// Covers every cluster of 3, 5 or 7 voters with a live quorum, and the removal of each live voter.
    #[test]
    fn whichever_node_is_removed_those_that_are_there_can_go_on() {
        for count in [3, 5, 7] {
            for away in 0..1u64 << count {
                let is_away = |number: u64| away >> number & 1 == 1;
                let nodes = (0..count).map(|number| (number, if is_away(number) { behind() } else { live("") }));
                let mut nodes: BTreeMap<u64, Candidate> = nodes.collect();
                let all: BTreeSet<u64> = nodes.keys().copied().collect();
                if !follow(&nodes, &all) {
                    continue;
                }
                for gone in 0..count {
                    let left = nodes.remove(&gone).unwrap();
                    let voters = choose(&nodes, &all, 7);
                    assert!(voters.len() as u64 == count - 2 && follow(&nodes, &voters), "{nodes:?} {voters:?}");
                    nodes.insert(gone, left);
                }
            }
        }
    }

    #[test]
    fn zones_come_before_numbers() {
        let zones = members(&[(1, live("a")), (2, live("a")), (3, live("b")), (4, live("b")), (5, live("c"))]);
        assert_eq!(chosen(&zones, &[1], 3), [1, 3, 5]);
        assert_eq!(chosen(&zones, &[1], 5), [1, 2, 3, 4, 5]);
    }

    /// Covers every set of up to five members, in five states each, and every subset of them as the current voters.
    #[test]
    fn it_is_always_odd_settles_at_once_and_shrinks_for_no_node_that_is_away_or_drains() {
        let states = [live("a"), live("b"), lost(), draining(), behind()];
        for count in 1..=5u32 {
            for drawn in 0..5u64.pow(count) {
                let state = |n: u32| states[(drawn / 5u64.pow(n) % 5) as usize].clone();
                let members: BTreeMap<u64, Candidate> = (0..count).map(|n| (u64::from(n), state(n))).collect();
                for bits in 1..1u64 << count {
                    let present: BTreeSet<u64> = (0..u64::from(count)).filter(|n| bits >> n & 1 == 1).collect();
                    for most in [1, 3, 5] {
                        let voters = choose(&members, &present, most);
                        let about = format!("{members:?} {present:?} {most} -> {voters:?}");
                        assert!(voters.len() % 2 == 1 && voters.len() <= most as usize, "{about}");
                        assert!(voters.len() >= odd_up_to(present.len().min(most as usize)), "{about}");
                        assert_eq!(choose(&members, &voters, most), voters, "{about}");
                        let is_well = |n: &&u64| members[n].serving && members[n].presence == Presence::Follows;
                        assert!(voters.difference(&present).all(|n| is_well(&n)), "{about}");
                        // A healthy voter leaves only if their number shrinks, and an unhealthy one stays only if there
                        // is no replacement.
                        let gone = present.difference(&voters).filter(is_well).count();
                        assert!(gone == 0 || voters.len() < present.iter().filter(is_well).count(), "{about}");
                        let others = members.keys().filter(is_well).filter(|n| !voters.contains(n)).count();
                        assert!(others == 0 || voters.iter().all(|n| members[n].weakness() == 0), "{about}");
                    }
                }
            }
        }
    }
}
