//! Imports actors into a running cluster, and deletes actors by filter.
//!
//! Each device that has something to change pauses once for a deletion, and once for each batch of an import. Its messages wait
//! meanwhile, and none is lost. An edit is atomic on each device and not across devices: after a failure, repeat it.

use std::fmt;
use std::time::Duration;

use ringhold_actor::carry::differences;
use ringhold_actor::schema::Schema;
use ringhold_actor::schema::packed::Packing;
use ringhold_table::{Filter, Row, state_hash};
use ringhold_wire::wire::{
    Code, EDIT_WORK_LIMIT, EditOutcome, EditRequest, EditResponse, EditScope, EditStep, IMPORT_HEAD_BYTES,
    IMPORT_PIECE_BYTES, Request, Response,
};
pub use ringhold_wire::wire::{Edited, Existing};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::{Client, Error, TableError, refusal};

/// The default of [`ImportOptions::limit`].
const IMPORT_TIMEOUT: Duration = Duration::from_secs(60);
/// How many pieces of a batch are in flight at a time. The client's other requests need streams too.
const PIECES_IN_FLIGHT: usize = 8;
/// How much longer than the node the client waits, so that it learns why the node gave up.
const GRACE: Duration = Duration::from_secs(10);
/// The pause before a deletion or a batch is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How much of [`ImportOptions::source`] is sent.
const SOURCE_CHARS_MAX: usize = 1_024;

/// How rows are imported.
#[derive(Clone, Debug)]
pub struct ImportOptions {
    /// The tenant that receives the actors; `None` for the client's own. Another tenant requires the role `operate`.
    pub tenant: Option<String>,
    /// Whether actors that already exist are kept or replaced.
    pub existing: Existing,
    /// Where the rows are from, for the audit log.
    pub source: String,
    /// How long each batch waits for nodes and shards that are unavailable.
    pub limit: Duration,
}

impl Default for ImportOptions {
    fn default() -> ImportOptions {
        ImportOptions { tenant: None, existing: Existing::Keep, source: String::new(), limit: IMPORT_TIMEOUT }
    }
}

/// Why an import or a deletion is incomplete.
#[derive(Debug)]
pub struct EditError {
    /// The changes that are known to be durable. A node that did not answer may have made more.
    pub done: Edited,
    /// Why the rest was not done.
    pub cause: TableError,
}

impl EditError {
    /// Returns the cause, for programs. [`EditError::done`] may be nonzero whatever the code.
    pub fn code(&self) -> Code {
        self.cause.code()
    }
}

impl fmt::Display for EditError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Edited { created, replaced, deleted, .. } = self.done;
        let counts = [(created, "created"), (replaced, "replaced"), (deleted, "deleted")];
        let done: Vec<String> = counts.iter().filter(|(n, _)| *n > 0).map(|(n, what)| format!("{n} {what}")).collect();
        match done.is_empty() {
            true => write!(f, "{}", self.cause),
            false => write!(
                f,
                "{}. Some actors were changed before that ({}): repeat the call for the rest",
                self.cause,
                done.join(", ")
            ),
        }
    }
}

impl std::error::Error for EditError {}

impl Client {
    /// Deletes the actors of a type that match a filter, or with `None` all of them. Once this has returned, that is durable.
    ///
    /// Each actor is judged by its state when its device is paused. Its timers and queued messages to itself are dropped; a later
    /// message creates it again. `tenant` is as in [`ImportOptions`]. `limit` is how long to wait for nodes and shards that are
    /// unavailable. If a node fails or the connection is lost meanwhile, the count may lack some of the deleted actors.
    ///
    /// # Errors
    /// If the filter is invalid, the node has another layout of the type, the client may not do this, or a shard is unavailable.
    pub async fn delete_where(
        &self,
        schema: &Schema,
        filter: Option<&str>,
        tenant: Option<&str>,
        limit: Duration,
    ) -> Result<Edited, EditError> {
        if let Some(Err(why)) = filter.map(|text| Filter::parse(text, &schema.state)) {
            return Err(EditError { done: Edited::default(), cause: TableError::Query(why) });
        }
        let mut editor = Editor::new(self, schema, tenant.map(Into::into), limit);
        let deleted = editor.carry_out(EditStep::Delete { filter: filter.map(Into::into) }, &Pieces::default()).await;
        deleted.map(|()| editor.done).map_err(|cause| editor.error(cause))
    }

    /// Begins an import of rows whose states have the layout of `schema`. That is the node's version of the type, or a
    /// former version, which the node converts.
    pub fn import(&self, schema: &Schema, options: ImportOptions) -> Import {
        let ImportOptions { tenant, existing, source, limit } = options;
        Import {
            editor: Editor::new(self, schema, tenant, limit),
            existing,
            source: source.chars().take(SOURCE_CHARS_MAX).collect(),
            packing: Packing::of(&schema.state),
            charged_bytes: 0,
            rows_max: None,
            rows: 0,
            has_timers: false,
            bytes: Pieces::default(),
            failed: None,
        }
    }
}

/// An import in progress. It gathers rows into batches of up to 128 MiB; [`Import::finish`] imports the last one.
///
/// Askers and timers in the states are cleared, because the asks and delayed messages that they stand for are not imported. If a
/// node fails meanwhile, rows that it had imported are sent again, and then count as kept or replaced.
#[must_use = "rows are imported only by `push` and `finish`"]
pub struct Import {
    editor: Editor,
    existing: Existing,
    source: String,
    packing: Packing,
    /// The size of the batch, with each state in the larger of its two forms.
    charged_bytes: usize,
    /// How many rows the node takes in this batch, once it has been asked.
    rows_max: Option<u64>,
    rows: u64,
    has_timers: bool,
    bytes: Pieces,
    /// Why a row or a batch was not imported. All later calls fail too, so that the import cannot appear complete.
    failed: Option<Error>,
}

impl Import {
    /// Adds a row. If that fills the batch, imports it.
    ///
    /// # Errors
    /// If the node has no such layout, a row is invalid, a quota or a device's memory would be exceeded, the client may not do
    /// this, or a shard is unavailable. All later calls fail too.
    pub async fn push(&mut self, row: Row<'_>) -> Result<(), EditError> {
        self.push_with_timers(row, None).await
    }

    /// Adds a row with its actor's encoded timers: see [`EditStep::Import`]. Either all rows of an import have `timers`, or none.
    #[doc(hidden)]
    pub async fn push_with_timers(&mut self, row: Row<'_>, timers: Option<&[u8]>) -> Result<(), EditError> {
        if self.failed.is_none() {
            self.failed = self.try_push(row, timers).await.err();
        }
        self.failed.clone().map_or(Ok(()), |cause| Err(self.editor.error(cause)))
    }

    /// Returns the number of pushed rows whose batch has not been imported completely.
    #[doc(hidden)]
    pub fn pending(&self) -> u64 {
        self.rows
    }

    /// Imports the remaining rows. Once this has returned, all rows are durable.
    ///
    /// # Errors
    /// The same as for [`Import::push`].
    pub async fn finish(mut self) -> Result<Edited, EditError> {
        let finished = match self.failed.take() {
            Some(cause) => Err(cause),
            None if self.rows > 0 => self.import_batch().await,
            // Without any rows, the layout and the client's rights are still checked.
            None if self.editor.done == Edited::default() => self.editor.rows_max().await.map(drop),
            None => Ok(()),
        };
        finished.map(|()| self.editor.done).map_err(|cause| self.editor.error(cause))
    }

    async fn try_push(
        &mut self,
        Row { key, handled, faults, state }: Row<'_>,
        timers: Option<&[u8]>,
    ) -> Result<(), Error> {
        let (name, has, wanted) = (&self.editor.schema.name, state.len(), self.editor.schema.state.size());
        let mut buffer = Vec::new();
        let Ok(state) = self.packing.exported(state, &mut buffer) else {
            let what = match self.packing.grows() {
                true => "an invalid state".into(),
                false => format!("a state of {has} bytes, and its schema has {wanted}"),
            };
            return Err(refusal(Code::InvalidRequest, format!("the row of {name} {key} has {what}")));
        };
        let row_bytes = IMPORT_HEAD_BYTES + wanted;
        // Timers and tails take the room of rows.
        let charged_bytes = IMPORT_HEAD_BYTES + has.max(state.len()) + timers.map_or(0, <[u8]>::len);
        let is_full = |import: &Import, more_bytes: usize| {
            import.rows_max.is_some_and(|rows_max| import.charged_bytes + more_bytes > rows_max as usize * row_bytes)
        };
        if self.rows > 0 && is_full(self, charged_bytes) {
            self.import_batch().await?;
        }
        if self.rows_max.is_none() {
            self.rows_max = Some(self.editor.rows_max().await?);
        }
        for part in [&key.0.to_le_bytes()[..], &handled.to_le_bytes(), &faults.to_le_bytes(), state] {
            self.bytes.extend(part);
        }
        self.bytes.extend(timers.unwrap_or_default());
        self.has_timers = timers.is_some();
        self.rows += 1;
        self.charged_bytes += charged_bytes;
        if is_full(self, row_bytes) { self.import_batch().await } else { Ok(()) }
    }

    async fn import_batch(&mut self) -> Result<(), Error> {
        let mut batch = [0; 8];
        self.editor.client.shared().options.network.random(&mut batch);
        let (batch, existing, source) = (u64::from_le_bytes(batch), self.existing, self.source.clone());
        self.editor
            .carry_out(EditStep::Import { batch, existing, has_timers: self.has_timers, source }, &self.bytes)
            .await?;
        self.bytes = Pieces::default();
        (self.rows, self.charged_bytes, self.rows_max) = (0, 0, None);
        Ok(())
    }
}

/// The rows of a batch, in the pieces in which they are sent. They are kept for a retry, and compressed because states are mostly
/// padding. Smaller batches would save memory too, but each batch makes a device rewrite all of its actors.
#[derive(Default)]
struct Pieces {
    compressed: Vec<Box<[u8]>>,
    last: Vec<u8>,
}

impl Pieces {
    fn extend(&mut self, mut bytes: &[u8]) {
        while let Some((fitting, rest)) = bytes.split_at_checked(IMPORT_PIECE_BYTES - self.last.len()) {
            self.last.extend_from_slice(fitting);
            self.compressed.push(lz4_flex::block::compress(&self.last).as_slice().into());
            self.last.clear();
            bytes = rest;
        }
        self.last.extend_from_slice(bytes);
    }

    fn len(&self) -> usize {
        self.compressed.len() * IMPORT_PIECE_BYTES + self.last.len()
    }

    fn piece(&self, index: usize) -> Vec<u8> {
        let Some(piece) = self.compressed.get(index) else { return self.last.clone() };
        lz4_flex::block::decompress(piece, IMPORT_PIECE_BYTES).expect("`extend` has compressed it")
    }
}

/// Sends the steps of one edit, and sums their results.
struct Editor {
    client: Client,
    schema: Schema,
    /// The template of all requests.
    request: EditRequest,
    limit: Duration,
    done: Edited,
}

/// Why an attempt at a step has failed.
enum AttemptError {
    /// Another may succeed, perhaps at another node.
    Passing(Error),
    Final(Error),
}

impl Editor {
    fn new(client: &Client, schema: &Schema, tenant: Option<String>, limit: Duration) -> Editor {
        let request = EditRequest {
            type_id: schema.type_id(),
            layout_hash: schema.layout_hash(),
            state_hash: state_hash(&schema.state),
            tenant,
            scope: EditScope::Cluster { limit_ms: limit.as_millis().try_into().unwrap_or(u64::MAX) },
            step: EditStep::Check,
        };
        Editor { client: client.clone(), schema: schema.clone(), request, limit, done: Edited::default() }
    }

    fn error(&self, cause: Error) -> EditError {
        EditError { done: self.done, cause: TableError::Client(cause) }
    }

    /// Asks how many rows the next batch may have.
    async fn rows_max(&self) -> Result<u64, Error> {
        match self.until_answered(EditStep::Check, &Pieces::default()).await? {
            EditResponse::Checked { rows_max } => Ok(rows_max),
            _ => Err(unexpected()),
        }
    }

    /// Deletes actors, or imports a batch of these rows.
    async fn carry_out(&mut self, step: EditStep, rows: &Pieces) -> Result<(), Error> {
        let EditResponse::Ended(EditOutcome { edited, failure, .. }) = self.until_answered(step, rows).await? else {
            return Err(unexpected());
        };
        self.done += edited;
        failure.map_or(Ok(()), |why| Err(Error::Failed(why.into())))
    }

    /// Repeats a step until a node has answered it, or the limit has passed since the first setback.
    async fn until_answered(&self, step: EditStep, rows: &Pieces) -> Result<EditResponse, Error> {
        let mut since = None;
        loop {
            match self.attempt(step.clone(), rows).await {
                Ok(response) => return Ok(response),
                Err(AttemptError::Passing(_)) if since.get_or_insert_with(Instant::now).elapsed() < self.limit => {
                    sleep(RETRY_PAUSE).await;
                }
                Err(AttemptError::Passing(error) | AttemptError::Final(error)) => return Err(error),
            }
        }
    }

    async fn attempt(&self, step: EditStep, rows: &Pieces) -> Result<EditResponse, AttemptError> {
        if let EditStep::Import { batch, .. } = step {
            self.stage(batch, rows).await?;
        }
        let is_delete = matches!(step, EditStep::Delete { .. });
        match self.send(step).await? {
            EditResponse::OtherLayout { schema, advice } => {
                let (name, differences) = (&schema.name, differences(&self.schema, &schema).join("; "));
                Err(AttemptError::Final(refusal(
                    Code::StateLayout,
                    match is_delete {
                        true => format!(
                            "the node has another layout of `{name}` ({differences}): use the node's version of the type"
                        ),
                        false => format!(
                            "the rows have a layout of `{name}` that the node does not know ({differences}). For a node that converts \
                         them, {advice}"
                        ),
                    },
                )))
            }
            response => Ok(response),
        }
    }

    async fn stage(&self, batch: u64, rows: &Pieces) -> Result<(), AttemptError> {
        let mut in_flight = JoinSet::new();
        let mut pieces = 0..rows.len().div_ceil(IMPORT_PIECE_BYTES);
        // The first piece begins the batch, so it goes alone.
        let mut window = 1;
        loop {
            for index in pieces.by_ref().take(window - in_flight.len()) {
                let step = EditStep::Stage {
                    batch,
                    batch_bytes: rows.len() as u64,
                    number: index as _,
                    bytes: rows.piece(index),
                };
                in_flight.spawn(self.send(step));
            }
            let Some(staged) = in_flight.join_next().await else { return Ok(()) };
            staged.map_err(|_| AttemptError::Final(Error::Closed))??;
            window = PIECES_IN_FLIGHT;
        }
    }

    fn send(&self, step: EditStep) -> impl Future<Output = Result<EditResponse, AttemptError>> + use<> {
        let work = match step {
            EditStep::Check | EditStep::Stage { .. } => Duration::ZERO,
            EditStep::Import { .. } | EditStep::Delete { .. } => EDIT_WORK_LIMIT,
        };
        let limit = self.limit.saturating_add(work + GRACE);
        let (client, request) = (self.client.clone(), Request::Edit(EditRequest { step, ..self.request.clone() }));
        async move {
            match client.request(request, limit).await {
                Ok(Response::Edit(EditResponse::NotStaged(why))) => {
                    Err(AttemptError::Passing(refusal(Code::Unavailable, why)))
                }
                Ok(Response::Edit(response)) => Ok(response),
                Ok(_) => Err(AttemptError::Final(unexpected())),
                Err(lost @ Error::ConnectionLost { .. }) => Err(AttemptError::Passing(lost)),
                Err(error) => Err(AttemptError::Final(error)),
            }
        }
    }
}

fn unexpected() -> Error {
    refusal(Code::Internal, "unexpected response from the node: use a client and a node of the same release")
}
