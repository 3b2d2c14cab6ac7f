//! The position of a node's copy of a device, and the choice of the copy that a device starts from. The choice does no
//! I/O.
//!
//! Every in-sync node once stored all committed data. But a disk can lose data silently, for example when a virtual
//! machine is restored from a snapshot. So a copy is not trusted merely because its node is in sync. A device may start
//! once
//!
//! - one copy is *confirmed*: the device's node found it up to date, its node has not restarted since, and the copy is
//!   unchanged; or
//! - all in-sync nodes have responded, and one copy shows no damage; or
//! - two copies show no damage, and the other nodes stay silent. One bad disk cannot have affected both.
//!
//! The newest copy wins. It may include a checkpoint that was never acknowledged, which is harmless.

use std::collections::BTreeMap;

use ringhold_cluster::state::NodeNumber;
use ringhold_storage::checkpoints::{Checkpoints, Error, Mark};
use serde::{Deserialize, Serialize};

use crate::membership::chain::adopted;

/// The state of one copy of a device's checkpoints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The epoch and the time of the newest checkpoint that is intact.
    pub checkpoint: Option<(u64, u64)>,
    /// The number of the newest adoption, and the count of adoptions that follow the checkpoint. `None` if one of them
    /// is damaged.
    pub adoptions: Option<(u64, u32)>,
    /// The evidence that the copy may have lost data.
    pub damage: Option<String>,
    pub is_confirmed: bool,
}

impl Position {
    /// Returns the position of a copy with this checkpoint and no known adoptions.
    pub fn at(checkpoint: Option<(u64, u64)>) -> Position {
        Position { checkpoint, adoptions: Some((0, 0)), ..Position::default() }
    }

    /// Reads and checks every byte of the copy with this name, after removing the remains of an interrupted commit.
    ///
    /// # Errors
    /// If the disk fails. Damage is reported in the position, not as an error.
    pub fn read(store: &Checkpoints, name: &str) -> Result<Position, Error> {
        store.forget_torn(name)?;
        let found = store.latest(name)?;
        let mut damage = found.passed_over.last().map(ToString::to_string);
        let covered = found.checkpoint.as_ref().map(|manifest| store.about(manifest)).transpose()?;
        let covered = covered.map_or(0, |about| adopted(&about));
        let adoptions = match store.adoptions_after(name, covered) {
            Ok(adoptions) => Some((adoptions.last().map_or(covered, |(number, _)| *number), adoptions.len() as u32)),
            Err(Error::Damaged(found)) => {
                damage.get_or_insert(found.what);
                None
            }
            Err(error) => return Err(error),
        };
        let checkpoint = found.checkpoint.map(|manifest| (manifest.epoch, manifest.at_us));
        Ok(Position { checkpoint, adoptions, damage, is_confirmed: false })
    }

    pub fn mark(&self) -> Option<Mark> {
        self.checkpoint.map(|(epoch, at_us)| Mark { epoch, at_us })
    }

    /// Returns a key for ordering copies: the greatest is the newest. A copy with a damaged adoption ranks lowest.
    pub fn rank(&self) -> impl Ord + use<> {
        self.adoptions.map(|adoptions| (self.checkpoint, adoptions))
    }

    fn is_intact(&self) -> bool {
        self.damage.is_none()
    }
}

/// How long the choice may wait for more responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Patience {
    /// The nodes have only just been queried.
    Waiting,
    /// Nodes that have not responded by now count as down.
    Overdue,
    /// The device has no shards, so any copy will do.
    None,
}

/// Returns the node whose copy the device starts from, or `None` if that copy may be on a node that has not responded.
/// `others` contains the responses so far, out of `asked` other in-sync nodes.
pub fn choose(
    (own, position): (NodeNumber, &Position),
    others: &BTreeMap<NodeNumber, Position>,
    asked: usize,
    patience: Patience,
) -> Option<NodeNumber> {
    let intact = || others.iter().filter(|(_, other)| other.is_intact());
    let newest = |confirmed: bool| {
        intact().filter(|(_, other)| other.is_confirmed || !confirmed).rev().max_by_key(|(_, other)| other.rank())
    };
    if position.is_confirmed {
        return Some(own);
    }
    if let Some((node, confirmed)) = newest(true) {
        // A higher epoch that was cut earlier belongs to a history that was abandoned.
        let at_us = |position: &Position| position.checkpoint.map(|(_, at_us)| at_us);
        let includes = position.rank() >= confirmed.rank() && at_us(position) >= at_us(confirmed);
        return Some(if includes { own } else { *node });
    }
    let intact_count = intact().count() + usize::from(position.is_intact());
    let is_known = match patience {
        Patience::None => true,
        _ if others.len() == asked => intact_count >= 1,
        Patience::Overdue => intact_count >= 2,
        Patience::Waiting => false,
    };
    let newer = newest(false).filter(|(_, other)| other.rank() > position.rank());
    is_known.then(|| newer.map_or(own, |(node, _)| *node))
}

/// Returns the node with the newest intact checkpoint, whether or not newer ones are damaged. `behind` contains the copies that are
/// not in sync.
pub fn choose_remaining(
    (own, position): (NodeNumber, &Position),
    in_sync: &BTreeMap<NodeNumber, Position>,
    behind: &BTreeMap<NodeNumber, Position>,
) -> NodeNumber {
    let at_us = |position: &Position| position.checkpoint.map(|(_, at_us)| at_us);
    // A higher epoch that was cut earlier belongs to a history that was abandoned.
    let latest_us = in_sync.values().chain([position]).map(at_us).max().flatten();
    let others = in_sync.iter().chain(behind.iter().filter(|(_, other)| at_us(other) >= latest_us));
    let newer = others.filter(|(_, other)| other.rank() > position.rank());
    newer.max_by_key(|(_, other)| (other.rank(), other.is_intact())).map_or(own, |(node, _)| *node)
}

#[cfg(test)]
mod tests {
    use super::Patience::{Overdue, Waiting};
    use super::*;

    fn at(epoch: u64) -> Position {
        Position::at(Some((epoch, epoch * 1_000)))
    }

    fn damaged(epoch: u64) -> Position {
        Position { damage: Some("a bit".into()), ..at(epoch) }
    }

    fn confirmed(epoch: u64) -> Position {
        Position { is_confirmed: true, ..at(epoch) }
    }

    /// Chooses as node 1. The other nodes are numbered from 2, and `None` means that a node has not responded.
    fn chosen(own: Position, others: &[Option<Position>], patience: Patience) -> Option<NodeNumber> {
        let answers = (2..).zip(others).filter_map(|(node, answer)| Some((node, answer.clone()?))).collect();
        choose((1, &own), &answers, others.len(), patience)
    }

    #[test]
    fn the_newest_copy_wins_and_the_nodes_own_among_equals() {
        assert_eq!(chosen(at(14), &[Some(at(30)), Some(at(29))], Waiting), Some(2));
        assert_eq!(chosen(at(30), &[Some(at(30)), Some(at(14))], Waiting), Some(1));
        assert_eq!(chosen(Position::at(None), &[Some(at(1))], Waiting), Some(2));
        assert_eq!(chosen(damaged(30), &[Some(at(30))], Waiting), Some(1), "the damage is beyond the last commit");
        let with_adoption = Position { adoptions: Some((4, 1)), ..at(30) };
        assert_eq!(chosen(at(30), &[Some(with_adoption)], Waiting), Some(2));
        assert_eq!(chosen(Position { adoptions: None, ..damaged(30) }, &[Some(at(30))], Waiting), Some(2));
    }

    #[test]
    fn a_copy_that_cannot_be_compared_is_not_used() {
        assert_eq!(chosen(at(30), &[None], Overdue), None, "it may have been rolled back");
        assert_eq!(chosen(damaged(14), &[Some(at(30)), None], Overdue), None);
        assert_eq!(chosen(damaged(14), &[], Overdue), None);
        assert_eq!(chosen(damaged(14), &[Some(damaged(20))], Overdue), None);
        assert_eq!(chosen(at(30), &[], Waiting), Some(1), "there is no other");
    }

    #[test]
    fn two_intact_copies_suffice_once_the_third_node_counts_as_down() {
        assert_eq!(chosen(at(14), &[Some(at(30)), None], Waiting), None);
        assert_eq!(chosen(at(14), &[Some(at(30)), None], Overdue), Some(2));
    }

    #[test]
    fn one_confirmed_copy_suffices() {
        assert_eq!(chosen(confirmed(30), &[None, None], Waiting), Some(1));
        assert_eq!(chosen(at(14), &[None, Some(confirmed(30))], Waiting), Some(3));
        assert_eq!(chosen(at(31), &[Some(confirmed(30)), None], Waiting), Some(1));
        assert_eq!(chosen(Position::at(Some((35, 1))), &[Some(confirmed(30))], Waiting), Some(2));
    }

    #[test]
    fn an_accepted_loss_takes_the_newest_intact_checkpoint_of_any_copy() {
        let chosen = |own: Position, in_sync: &[Position], behind: &[Position]| {
            let numbered = |first, all: &[Position]| (first..).zip(all.iter().cloned()).collect();
            choose_remaining((1, &own), &numbered(2, in_sync), &numbered(8, behind))
        };
        assert_eq!(chosen(damaged(6), &[damaged(36), at(20)], &[]), 2);
        assert_eq!(chosen(damaged(36), &[damaged(36), damaged(6)], &[]), 1);
        assert_eq!(chosen(damaged(6), &[damaged(20)], &[damaged(30)]), 8, "it has withdrawn because of its damage");
        assert_eq!(chosen(damaged(6), &[], &[Position::at(Some((35, 1)))]), 1, "its history was abandoned");
    }

    #[test]
    fn a_device_without_shards_starts_from_any_copy() {
        assert_eq!(chosen(damaged(14), &[None], Patience::None), Some(1));
        assert_eq!(chosen(damaged(14), &[Some(at(20)), None], Patience::None), Some(2));
    }
}
