//! Runs the log's blocking disk operations.

use std::io;
use std::sync::Arc;

use ringhold_storage::raft_log;

use crate::jobs::{self, Jobs};

/// Runs a job and returns its result.
pub(super) async fn on<T: Send + 'static>(
    disk: &Arc<dyn Jobs>,
    job: impl FnOnce() -> Result<T, raft_log::Error> + Send + 'static,
) -> io::Result<T> {
    jobs::on(&**disk, job).await.map_err(io::Error::other)
}
