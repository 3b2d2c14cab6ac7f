//! Snapshots, tables and changes. `ringhold/_tables.py` wraps these classes for users.

mod changes;
mod rows;
pub mod stream;

use std::sync::{Arc, OnceLock};

use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::PyCapsule;
use ringhold_actor::schema::Schema;
use ringhold_client::client::{self, Batches, Query, Scales, Selection, TableError, Untyped};
use ringhold_table::{Filter, Order};

pub use self::rows::Rows;
use crate::call::Call;
use crate::client::{ActorType, Connection};
use crate::errors;
use crate::process::{Local, Process};

pub fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_function(wrap_pyfunction!(snapshot, module)?)?;
    module.add_function(wrap_pyfunction!(changes::follow, module)?)?;
    module.add_class::<Snapshot>()?;
    module.add_class::<Table>()?;
    module.add_class::<TableReader>()?;
    module.add_class::<Rows>()?;
    module.add_class::<changes::Feed>()?;
    module.add_class::<changes::Change>()
}

/// Makes a call of work whose result Python takes as it is.
fn call<T>(work: impl Future<Output = Result<T, TableError>> + Send + 'static) -> Call
where
    T: for<'py> IntoPyObject<'py> + Send + 'static,
{
    Call::new(work, |py, result| result.map_err(|error| errors::of_table(py, &error))?.into_py_any(py))
}

/// A filter, columns and a tenant. Python passes a tuple.
#[derive(FromPyObject)]
struct Choice(Option<String>, Option<String>, Option<String>);

impl Choice {
    /// Checks the filter and the columns, which a query would do only when it is read.
    fn check(&self, schema: &Schema) -> Result<Arc<Selection>, ringhold_table::Error> {
        let Choice(filter, columns, _) = self;
        filter.as_deref().map(|filter| Filter::parse(filter, &schema.state)).transpose()?;
        Selection::parse(columns.as_deref(), &schema.state).map(Arc::new)
    }

    fn apply<From>(self, query: Query<Untyped, From>) -> Query<Untyped, From> {
        let Choice(filter, columns, tenant) = self;
        let query = filter.into_iter().fold(query, Query::filter);
        let query = columns.into_iter().fold(query, Query::columns);
        tenant.into_iter().fold(query, Query::tenant)
    }
}

#[pyfunction]
fn snapshot(connection: &Connection) -> PyResult<Call> {
    let (client, session) = (connection.client()?, connection.session()?.clone());
    Ok(call(async move {
        let snapshot = Arc::new(client.snapshot().await?);
        let mut open = session.snapshots.lock();
        open.retain(|open| open.strong_count() > 0);
        open.push(Arc::downgrade(&snapshot));
        Ok(Snapshot { at_us: snapshot.at_us(), snapshot: Local::new(snapshot) })
    }))
}

#[pyclass(frozen, module = "ringhold._native")]
struct Snapshot {
    snapshot: Local<Arc<client::Snapshot>>,
    #[pyo3(get)]
    at_us: u64,
}

#[pymethods]
impl Snapshot {
    fn table(
        &self,
        py: Python<'_>,
        actors: &ActorType,
        choice: Choice,
        order: Option<String>,
        limit: Option<u64>,
    ) -> PyResult<Table> {
        let (schema, wrong) = (actors.schema(), |error| errors::of_table(py, &TableError::Query(error)));
        let selection = choice.check(schema).map_err(wrong)?;
        order.as_deref().map(|order| Order::parse(order, &schema.state)).transpose().map_err(wrong)?;
        let table = order.into_iter().fold(choice.apply(self.snapshot.get()?.table_of(schema)), Query::sort);
        Ok(Table { table: Local::new(table.limit(limit.unwrap_or(u64::MAX))), selection, scales: Arc::default() })
    }

    /// Returns `None` in a forked child: the snapshot is its parent's.
    fn close(&self) -> Option<Call> {
        let snapshot = client::Snapshot::clone(self.snapshot.get().ok()?);
        // The task continues if the wait for it is cancelled.
        let closing = Process::current().ok()?.runtime.spawn(snapshot.close());
        Some(Call::new(closing, |py, _| Ok(py.None())).brief())
    }
}

#[pyclass(frozen, module = "ringhold._native")]
struct Table {
    table: Local<client::Table<Untyped>>,
    selection: Arc<Selection>,
    /// The places that its decimals need in Arrow, once [`Table::measure`] has found them.
    scales: Arc<OnceLock<Scales>>,
}

impl Table {
    fn scales(&self) -> Scales {
        self.scales.get().cloned().unwrap_or_default()
    }
}

#[pymethods]
impl Table {
    /// Returns its columns without any row.
    fn header(&self) -> Rows {
        Rows::none(&self.selection)
    }

    /// Reads the table's decimals, which must precede `schema` and `stream`. Returns `None` if there is nothing to do.
    fn measure(&self) -> PyResult<Option<Call>> {
        let header = self.header().0.columns();
        let names: Vec<&str> =
            header.iter().filter(|column| column.has_decimals()).map(|column| column.name()).collect();
        if names.is_empty() || self.scales.get().is_some() {
            return Ok(None);
        }
        let table = self.table.get()?.clone().columns(names.join(", "));
        let found = self.scales.clone();
        Ok(Some(call(async move {
            let (mut batches, mut scales) = (table.batches()?, Scales::default());
            while let Some(rows) = batches.next().await? {
                scales.include(&rows.columns());
            }
            found.get_or_init(|| scales);
            Ok(())
        })))
    }

    fn schema<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyCapsule>> {
        Ok(self.header().capsules(py, &self.scales())?.0)
    }

    fn count(&self) -> PyResult<Call> {
        let table = self.table.get()?.clone();
        Ok(call(async move { table.count().await }))
    }

    fn reader(&self) -> PyResult<TableReader> {
        let reading = Reading::Unopened(self.table.get()?.clone());
        Ok(TableReader(Local::new(Arc::new(Pass { reading, fetched: 0, last: None }.into()))))
    }

    fn stream<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyCapsule>> {
        let reader = self.reader()?;
        stream::export(py, self.header(), self.scales(), stream::Source::Table(reader))
    }
}

/// One pass over a table. It sends no request until rows are needed, because many readers open a table only for its
/// columns.
enum Reading {
    Unopened(client::Table<Untyped>),
    Open(Batches),
}

impl Reading {
    /// Returns the next rows. It loses none if it is cancelled.
    async fn next(&mut self) -> Result<Option<Rows>, TableError> {
        loop {
            match self {
                Reading::Unopened(table) => *self = Reading::Open(table.batches()?),
                Reading::Open(batches) => return Ok(batches.next().await?.map(Rows)),
            }
        }
    }
}

struct Pass {
    reading: Reading,
    /// How many times [`TableReader::batch`] has advanced, and its last result.
    fetched: u64,
    last: Option<Rows>,
}

#[pyclass(frozen, module = "ringhold._native")]
pub struct TableReader(Local<Arc<tokio::sync::Mutex<Pass>>>);

impl TableReader {
    fn next_rows(&self) -> PyResult<impl Future<Output = Result<Option<Rows>, TableError>> + use<>> {
        let pass = self.0.get()?.clone();
        Ok(async move { pass.lock().await.reading.next().await })
    }
}

#[pymethods]
impl TableReader {
    /// Returns the batch with this number, or `None` after the last. The latest batch can be requested again, so a wait
    /// that is cancelled just as it completes loses no rows.
    fn batch(&self, number: u64) -> PyResult<Call> {
        let pass = self.0.get()?.clone();
        Ok(call(async move {
            let mut pass = pass.lock().await;
            if pass.fetched == number {
                pass.last = pass.reading.next().await?;
                pass.fetched += 1;
            }
            Ok(pass.last.clone())
        }))
    }
}
