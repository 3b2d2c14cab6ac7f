//! Reads the last known cluster state from the log of a stopped node.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use ringhold_storage::raft_log::RaftLog;

use super::machine::Content;
use super::types::{Dialect, Entry, LogId, Membership};
use crate::state::{self, State};

/// How many bytes of entries are read at once.
const READ_BYTES_MAX: usize = 16 << 20;

/// The cluster state that a log contains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LastKnown {
    pub state: State,
    /// The term and index of the last entry. Among the logs of one cluster, the greater pair is more up to date.
    pub last: Option<(u64, u64)>,
    /// The voters.
    pub voters: BTreeSet<u64>,
}

/// Replays a log and returns the resulting cluster state. All entries are applied: without the other nodes it is
/// unknown which of the last ones were committed, and no committed entry may be omitted.
///
/// # Errors
/// If the log cannot be read, or has a version that this build does not support.
pub fn last_known(log: &RaftLog) -> io::Result<LastKnown> {
    let dialect = Dialect::new((state::VERSION_MIN, state::VERSION));
    let mut known = LastKnown::default();
    let voters = |membership: &Membership| membership.membership().voter_ids().collect();
    let place = |id: LogId| (id.committed_leader_id().term, id.index());
    if let Some(bytes) = log.snapshot().map_err(io::Error::other)? {
        let Content { meta, state } = dialect.decode(&bytes)?;
        known = LastKnown {
            state: Arc::unwrap_or_clone(state),
            last: meta.last_log_id.map(place),
            voters: voters(&meta.last_membership),
        };
    }
    let range = log.range();
    let mut next = known.last.map_or(0, |(_, index)| index + 1);
    if next < range.start {
        return Err(io::Error::other(log.contradiction("entries between its snapshot and the next one are missing")));
    }
    while next < range.end {
        for bytes in log.read(next..range.end, READ_BYTES_MAX).map_err(io::Error::other)? {
            let entry: Entry = dialect.decode(&bytes)?;
            known.last = Some(place(entry.log_id()));
            match entry.payload {
                EntryPayload::Blank => {}
                // A command that was refused originally is refused again.
                EntryPayload::Normal(proposal) => drop(known.state.apply(proposal.0)),
                EntryPayload::Membership(membership) => known.voters = membership.voter_ids().collect(),
            }
            next += 1;
        }
    }
    Ok(known)
}
