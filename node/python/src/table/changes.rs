//! A feed in which every change carries the cursor from which to resume after it.
//!
//! Waiting for a change and taking it are two steps, so that a wait that is cancelled just as it completes loses
//! nothing.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyo3::prelude::*;
use pyo3::types::PyList;
use ringhold_actor::id::KeyType;
use ringhold_client::client::{self, Changes, Error, Shards, Start, TableError, Untyped};
use tokio::sync::watch;
use tokio::time::timeout;

use super::{Choice, Rows, call};
use crate::call::Call;
use crate::client::ActorType;
use crate::process::Local;
use crate::session::Session;
use crate::{errors, values};

/// How long a change is held back for the cursor that covers it. That follows at once, unless there is another page to read.
const CURSOR_WITHIN: Duration = Duration::from_secs(1);

/// The kind of the change that marks the end of a copy. It has its cursor already.
const COPIED: &str = "copied";

/// Starts a feed at `now`, `all` or a cursor.
#[pyfunction]
pub(super) fn follow(actors: &ActorType, choice: Choice, start: String, unmatched: bool) -> PyResult<Call> {
    let feed = choice.apply(actors.client()?.changes_of(actors.schema()));
    let feed = if unmatched { feed.unmatched() } else { feed };
    let session = actors.session()?.clone();
    Ok(call(async move {
        let wrong = |why| TableError::Cursor(format!("`start` must be \"now\", \"all\" or a cursor, but {why}"));
        let changes = feed.start(start.parse::<Start>().map_err(wrong)?).await?;
        let outlet = Mutex::new(Outlet { ready: None, cursor: changes.cursor().to_string() });
        let (inlet, is_closed) = (Inlet { changes, held: None }.into(), watch::Sender::new(false));
        Ok(Feed(Local::new(Arc::new(FeedState { inlet, outlet, is_closed, session }))))
    }))
}

#[pyclass(frozen, module = "ringhold._native")]
pub struct Feed(Local<Arc<FeedState>>);

struct FeedState {
    inlet: tokio::sync::Mutex<Inlet>,
    outlet: Mutex<Outlet>,
    is_closed: watch::Sender<bool>,
    session: Arc<Session>,
}

struct Inlet {
    changes: Changes<Untyped>,
    /// A change that has arrived and waits for its cursor.
    held: Option<Result<Change, TableError>>,
}

struct Outlet {
    ready: Option<Result<Change, TableError>>,
    /// The cursor covers only changes that were taken.
    cursor: String,
}

#[pymethods]
impl Feed {
    /// Waits until there is a change to take, or the feed is closed. Returns `false` after a timeout.
    fn wait(&self, seconds: Option<f64>) -> PyResult<Call> {
        let limit = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()).unwrap_or(Duration::MAX);
        let state = self.0.get()?.clone();
        Ok(call(async move {
            let mut is_closed = state.is_closed.subscribe();
            let closed = async { is_closed.wait_for(|is_closed| *is_closed).await.is_ok() };
            tokio::select! {
                filled = state.session.while_open(timeout(limit, state.fill())) => {
                    filled.map(|filled| filled.is_ok()).ok_or(TableError::Client(Error::Closed))
                }
                _ = closed => Ok(true),
            }
        }))
    }

    /// Ends the waits of other threads and tasks.
    fn close(&self) {
        if let Ok(state) = self.0.get() {
            state.is_closed.send_replace(true);
        }
    }

    /// Appends the change that is ready, if any. A returned value would be lost if a signal handler raised just then.
    fn take(&self, py: Python<'_>, into: &Bound<'_, PyList>) -> PyResult<()> {
        let mut outlet = self.0.get()?.outlet.lock();
        let ready = outlet.ready.take();
        if let Some(Ok(change)) = &ready {
            outlet.cursor.clone_from(&change.cursor);
        }
        drop(outlet);
        let change = ready.transpose().map_err(|error| errors::of_table(py, &error))?;
        change.map_or(Ok(()), |change| into.append(change))
    }

    #[getter]
    fn cursor(&self) -> PyResult<String> {
        Ok(self.0.get()?.outlet.lock().cursor.clone())
    }
}

impl FeedState {
    /// Makes a change ready. It loses nothing if it is cancelled.
    async fn fill(&self) {
        let Inlet { changes, held } = &mut *self.inlet.lock().await;
        while self.outlet.lock().ready.is_none() {
            if matches!(held, Some(Ok(change)) if change.kind == COPIED) {
                self.outlet.lock().ready = held.take();
                return;
            }
            let limit = if held.is_some() { CURSOR_WITHIN } else { Duration::MAX };
            let next = timeout(limit, changes.next()).await;
            let mut outlet = self.outlet.lock();
            outlet.ready = held.take();
            match next.ok().map(|next| next.map(|change| Change::new(change, changes))) {
                None => {}
                Some(Ok(None)) => {
                    match &mut outlet.ready {
                        Some(Ok(change)) => change.cursor = changes.cursor().to_string(),
                        Some(Err(_)) => {}
                        None => outlet.cursor = changes.cursor().to_string(),
                    }
                    *held = changes.ends_copy().then(|| Ok(Change::bare(COPIED, changes)));
                }
                Some(next) => *held = next.transpose(),
            }
        }
    }
}

#[pyclass(frozen, module = "ringhold._native")]
pub struct Change {
    #[pyo3(get)]
    kind: &'static str,
    #[pyo3(get)]
    rows: Rows,
    #[pyo3(get)]
    keys: Vec<u64>,
    #[pyo3(get)]
    names: Vec<Option<String>>,
    #[pyo3(get)]
    reason: Option<String>,
    #[pyo3(get)]
    cursor: String,
    reset: Option<Shards>,
    key_type: KeyType,
}

impl Change {
    fn bare(kind: &'static str, changes: &Changes<Untyped>) -> Change {
        let (rows, cursor) = (Rows::none(changes.selection()), changes.cursor().to_string());
        Change {
            kind,
            rows,
            keys: Vec::new(),
            names: Vec::new(),
            reason: None,
            cursor,
            reset: None,
            key_type: changes.selection().key_type(),
        }
    }

    /// Converts the latest result of `changes`. Returns `None` if it only moved the cursor.
    fn new(change: client::Change, changes: &Changes<Untyped>) -> Option<Change> {
        let bare = |kind| Change::bare(kind, changes);
        let of_keys = |kind| Change {
            keys: changes.keys().iter().map(|key| key.key.0).collect(),
            names: changes.keys().iter().map(|key| key.text().map(String::from)).collect(),
            ..Change::bare(kind, changes)
        };
        Some(match change {
            client::Change::Rows(rows) => {
                let keys = (0..rows.len()).map(|row| rows.key(row).0).collect();
                let names = (0..rows.len()).map(|row| rows.full_key(row).text().map(String::from)).collect();
                Change { keys, names, rows: Rows(rows), ..bare("rows") }
            }
            client::Change::Deleted(_) => of_keys("deleted"),
            client::Change::Unmatched(_) => of_keys("unmatched"),
            client::Change::Reset(shards) => Change { reset: Some(shards), ..bare("reset") },
            client::Change::Behind(lacking) => Change { reason: Some(lacking.to_string()), ..bare("behind") },
            client::Change::Progress => return None,
        })
    }
}

#[pymethods]
impl Change {
    fn resets(&self, key: &Bound<'_, PyAny>) -> PyResult<bool> {
        let key = values::keys::routed(self.key_type, key)?;
        Ok(self.reset.as_ref().is_some_and(|shards| shards.has(key)))
    }
}
