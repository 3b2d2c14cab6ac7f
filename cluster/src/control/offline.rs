//! What a node that does not run knows of its cluster, read from its log.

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

/// What a log says of its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LastKnown {
    pub state: State,
    /// The term and the index of the last entry: of the logs of one cluster, the one with the greater pair knows more.
    pub last: Option<(u64, u64)>,
    /// The nodes that vote.
    pub voters: BTreeSet<u64>,
}

/// Reads what a log says of its cluster. All of its entries count. Which of the last ones were agreed on is not known without the other
/// nodes, and an entry that was agreed on must not be left out.
///
/// # Errors
/// The log cannot be read, or has a version that this build does not read.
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
                // What was refused is refused again.
                EntryPayload::Normal(proposal) => drop(known.state.apply(proposal.0)),
                EntryPayload::Membership(membership) => known.voters = membership.voter_ids().collect(),
            }
            next += 1;
        }
    }
    Ok(known)
}
