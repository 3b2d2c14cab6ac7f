//! Tables of actors: a [`Snapshot`] of the cluster, its [`Table`]s, and a [`Feed`] of their changes.
//!
//! A task reads the pages of the devices and hands them over through a short queue. So memory is bounded, and a `next` that is
//! cancelled loses nothing.

mod batches;
mod changes;
mod snapshot;

use std::marker::PhantomData;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::actor::Actor;
use ringhold_actor::id::{Form, Key};
use ringhold_actor::plain::Plain;
use ringhold_actor::schema::Schema;
use ringhold_table::{Filter, Received, Rows, Selection, state_hash};
use ringhold_wire::wire::table::{self, Device, Page, Read};
use ringhold_wire::wire::{self, Code};

use super::{Client, Error, Reason, refusal, retry};
pub use batches::{Batches, TypedRows};
pub use changes::{Change, Changes, Shards, Start};
pub use ringhold_wire::wire::table::{Cursor, Lacking};
pub use snapshot::{SNAPSHOT_WITHIN, Snapshot};

/// How long a node may take for a page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a table or its changes cannot be read.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TableError {
    /// A request to a node failed.
    #[error(transparent)]
    Client(#[from] Error),
    /// The filter, the order or the columns are wrong.
    #[error(transparent)]
    Query(#[from] ringhold_table::Error),
    /// The actors of these devices cannot be read now.
    #[error("the table would lack the actors of {}", .0.iter().map(Lacking::to_string).collect::<Vec<_>>().join("; and of "))]
    Incomplete(Vec<Lacking>),
    /// The cursor belongs to another table.
    #[error("{0}")]
    Cursor(String),
}

impl TableError {
    /// Returns the cause, for programs.
    pub fn code(&self) -> Code {
        match self {
            TableError::Client(error) => error.code(),
            TableError::Query(_) | TableError::Cursor(_) => Code::InvalidArgument,
            TableError::Incomplete(lacking) if lacking.iter().any(|one| one.code() == Code::NoCheckpoints) => {
                Code::NoCheckpoints
            }
            TableError::Incomplete(_) => Code::Incomplete,
        }
    }
}

/// An actor type that is known only by its schema.
#[derive(Clone, Copy, Debug)]
pub enum Untyped {}

/// An actor in a table.
pub struct ActorRow<A: Actor> {
    /// The actor's key. For a `Text` or `Uuid` key, this is its hash: see [`TypedRows::next_with_key`].
    pub key: Key,
    /// How many messages the actor has handled.
    pub handled: u64,
    /// How many of those messages ended in a fault.
    pub faults: u32,
    /// The actor's state.
    pub state: Box<A::State>,
}

/// A selection of actors of the type `A` and of their columns: a [`Table`] or a [`Feed`]. Filters and columns are
/// checked when it is read.
#[must_use]
pub struct Query<A, From> {
    from: From,
    schema: Arc<Schema>,
    query: table::Query,
    order: Option<String>,
    limit: u64,
    unmatched: bool,
    actor: PhantomData<fn() -> A>,
}

/// The actors of one type in a [`Snapshot`].
pub type Table<A> = Query<A, Snapshot>;
/// The changes of the actors of one type.
pub type Feed<A> = Query<A, Client>;

impl<A, From: Clone> Clone for Query<A, From> {
    fn clone(&self) -> Self {
        let (from, schema, query) = (self.from.clone(), self.schema.clone(), self.query.clone());
        Query { from, schema, query, order: self.order.clone(), ..*self }
    }
}

impl<A, From> Query<A, From> {
    fn new(from: From, schema: Schema) -> Self {
        let (type_id, state_hash) = (schema.type_id(), state_hash(&schema.state));
        let query = table::Query { type_id, state_hash, tenant: None, filter: None, columns: None };
        Query {
            from,
            schema: Arc::new(schema),
            query,
            order: None,
            limit: u64::MAX,
            unmatched: false,
            actor: PhantomData,
        }
    }

    /// Selects the actors that match a filter such as `balance < 0 and not closed`, in place of an earlier one.
    pub fn filter(mut self, filter: impl Into<String>) -> Self {
        self.query.filter = Some(filter.into());
        self
    }

    /// Reads only these columns, such as `_name,balance`. Typed rows need them all.
    pub fn columns(mut self, columns: impl Into<String>) -> Self {
        self.query.columns = Some(columns.into());
        self
    }

    /// Reads the actors of another tenant, which takes the role `operate`.
    pub fn tenant(mut self, name: impl Into<String>) -> Self {
        self.query.tenant = Some(name.into());
        self
    }

    /// Checks the filter, and returns the columns.
    fn checked(&self) -> Result<Arc<Selection>, TableError> {
        self.query.filter.as_deref().map(|filter| Filter::parse(filter, &self.schema.state)).transpose()?;
        Ok(Arc::new(Selection::parse(self.query.columns.as_deref(), &self.schema.state)?))
    }
}

/// Reads the pages of one device.
struct DeviceReader {
    client: Client,
    device: Device,
    /// The shards that are missing if the device cannot be read.
    shards: Vec<Range<u32>>,
    /// The request for the next page; `None` after the last.
    next: Option<table::Request>,
    pages: u64,
}

impl DeviceReader {
    fn new(
        client: &Client,
        device: &Device,
        shards: Vec<Range<u32>>,
        query: &table::Query,
        read: Read,
    ) -> DeviceReader {
        let next = Some(table::Request::Read { device: device.clone(), query: query.clone(), read, tenant: 0 });
        DeviceReader { client: client.clone(), device: device.clone(), shards, next, pages: 0 }
    }

    /// Returns the next page. A device that cannot be read is [`TableError::Incomplete`].
    async fn page(&mut self) -> Result<Option<Page>, TableError> {
        let Some(request) = self.next.take() else { return Ok(None) };
        match self.client.ask_table(request, PAGE_TIMEOUT).await? {
            table::Response::Page(page) => {
                self.pages += 1;
                self.next =
                    page.more.map(|reader| table::Request::More { node: self.device.node, reader, page: self.pages });
                Ok(Some(page))
            }
            table::Response::Unavailable(why) => {
                Err(TableError::Incomplete(vec![self.device.lacking(self.shards.clone(), why)]))
            }
            _ => Err(self.client.broken("a page")),
        }
    }
}

impl Client {
    /// Sends a request, and repeats it if the connection is lost or the node is overloaded. Each attempt may take `limit`.
    async fn ask_table(&self, request: table::Request, limit: Duration) -> Result<table::Response, Error> {
        match retry(limit, is_overloaded, |_| self.request(wire::Request::Table(request.clone()), limit)).await? {
            wire::Response::Table(response) => Ok(response),
            other => Err(self.unexpected(&other)),
        }
    }

    fn broken(&self, expected: &str) -> TableError {
        Error::Protocol { address: self.address(), detail: format!("its answer is not {expected}") }.into()
    }

    fn take_rows(&self, from: &mut Received, selection: &Arc<Selection>, most: u64) -> Result<Rows, TableError> {
        from.take(selection, most).ok_or_else(|| self.broken("rows of the table"))
    }
}

fn is_overloaded(error: &Error) -> bool {
    matches!(error, Error::Failed(failed) if failed.reason() == Some(Reason::Overloaded))
}

/// Converts whole rows to the actor's own type.
fn typed<A: Actor>(rows: &Rows) -> Result<Vec<ActorRow<A>>, TableError> {
    let failed = |code: Code, text: String| TableError::from(refusal(code, text));
    let each = |at| {
        let row = rows
            .row(at)
            .ok_or_else(|| failed(Code::InvalidRequest, "typed rows need all columns: leave out `columns`".into()))?;
        let state = A::State::boxed(row.state);
        let state = state.ok_or_else(|| {
            failed(Code::StateLayout, format!("the state of `{}` {} is not one of its type", A::NAME, row.key))
        })?;
        Ok(ActorRow { key: row.key, handled: Form::split(row.handled).0, faults: row.faults, state })
    };
    (0..rows.len()).map(each).collect()
}
