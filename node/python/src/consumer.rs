//! The native side of Python's `Consumer`.
//!
//! Waiting for a batch and taking it are two steps. If a cancelled wait lost a batch, the next acknowledgement would skip its events.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::{PyList, PyTuple};
use ringhold_actor::json::TypeNames;
use ringhold_actor::schema::{Schema, Type, Variant};
use ringhold_actor::time::Kind;
use ringhold_client::client::dynamic::{event_json, find_type, type_names};
use ringhold_client::client::{self, Error, Untyped};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::batch::flat::Flat;
use crate::batch::variants;
use crate::call::{Call, Spawned};
use crate::client::{Connection, none};
use crate::process::Local;
use crate::table::Rows;
use crate::values::keys::Key;
use crate::values::scalars;
use crate::{errors, values};

type Event<'a> = client::Event<'a, Untyped>;

#[pyclass(frozen, module = "ringhold._native")]
pub struct Consumer(Local<Arc<State>>);

struct State {
    /// `None` once it is closed.
    consumer: tokio::sync::Mutex<Option<client::Consumer<Untyped>>>,
    ready: Mutex<Option<client::EventBatch<Untyped>>>,
    is_closed: watch::Sender<bool>,
    of: Arc<Described>,
}

/// The actor type, as it was when the consumer was opened.
struct Described {
    schema: Schema,
    names: TypeNames,
}

#[pymethods]
impl Consumer {
    /// Returns a call that returns the consumer.
    #[staticmethod]
    fn open(connection: &Connection, type_name: String, name: String, accept_gaps: bool) -> PyResult<Call> {
        let client = connection.client()?;
        let process = connection.session()?.process;
        let opening = async move {
            let types = client.admin().actor_types().await?;
            let schema = find_type(&types, &type_name)?.schema.clone();
            let mut consumer = client.consumer_of(&schema, &name).await?;
            if accept_gaps {
                consumer.accept_gaps();
            }
            let consumer = Some(consumer).into();
            let of = Arc::new(Described { schema, names: type_names(&types) });
            Ok(State { consumer, ready: None.into(), is_closed: watch::Sender::new(false), of })
        };
        Ok(Call::new(async move { Spawned::new(process, opening).await }, |py, opened: Result<State, Error>| {
            let state = opened.map_err(|error| errors::of_client(py, &error))?;
            Consumer(Local::new(Arc::new(state))).into_py_any(py)
        }))
    }

    /// Waits until there is a batch to take, or the consumer is closed. Returns `false` after a timeout.
    fn wait(&self, seconds: Option<f64>) -> PyResult<Call> {
        let limit = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()).unwrap_or(Duration::MAX);
        let state = self.0.get()?.clone();
        let waiting = async move {
            let mut is_closed = state.is_closed.subscribe();
            tokio::select! {
                filled = timeout(limit, state.fill()) => filled.map_or(Ok(false), |filled| filled.map(|()| true)),
                _ = is_closed.wait_for(|is_closed| *is_closed) => Ok(true),
            }
        };
        Ok(Call::new(waiting, |py, filled| filled.map_err(|error| errors::of_client(py, &error))?.into_py_any(py))
            .brief())
    }

    /// Appends the batch that is ready, if any. A returned value would be lost if a signal handler raised just then.
    fn take(&self, into: &Bound<'_, PyList>) -> PyResult<()> {
        let state = self.0.get()?;
        let Some(batch) = state.ready.lock().take() else { return Ok(()) };
        into.append(EventBatch { batch: Local::new(Arc::new(batch)), of: state.of.clone() })
    }

    /// Ends the instance, and the waits of other threads and tasks.
    fn close(&self) {
        if let Ok(state) = self.0.get() {
            state.is_closed.send_replace(true);
            // Otherwise a wait holds the lock, and the instance ends when its last reference is dropped.
            if let Ok(mut consumer) = state.consumer.try_lock() {
                *consumer = None;
            }
        }
    }
}

impl State {
    /// Makes a batch ready. It loses nothing if it is cancelled.
    async fn fill(&self) -> Result<(), Error> {
        let mut consumer = self.consumer.lock().await;
        if let Some(consumer) = consumer.as_mut().filter(|_| self.ready.lock().is_none()) {
            let batch = consumer.next().await?;
            *self.ready.lock() = Some(batch);
        }
        Ok(())
    }
}

#[pyclass(frozen, module = "ringhold._native")]
pub struct EventBatch {
    batch: Local<Arc<client::EventBatch<Untyped>>>,
    of: Arc<Described>,
}

#[pymethods]
impl EventBatch {
    fn __len__(&self) -> PyResult<usize> {
        Ok(self.batch.get()?.events().len())
    }

    /// `None`, or a tuple with the upper bound of the missing events.
    #[getter]
    fn gap(&self) -> PyResult<Option<(Option<u64>,)>> {
        Ok(self.batch.get()?.gap().map(|gap| (gap.events_max,)))
    }

    fn ack(&self) -> PyResult<Call> {
        let batch = self.batch.get()?.clone();
        Ok(Call::new(async move { batch.ack().await }, none))
    }

    fn ids(&self) -> PyResult<Vec<u64>> {
        Ok(self.batch.get()?.events().map(|event| event.id()).collect())
    }

    fn to_json(&self) -> PyResult<Vec<String>> {
        Ok(self.batch.get()?.events().map(|event| event_json(&event, &self.of.names).to_string()).collect())
    }

    fn keys(&self, py: Python<'_>) -> PyResult<Vec<Py<PyAny>>> {
        self.batch.get()?.events().map(|event| Key(event.key()).value(py)).collect()
    }

    fn times<'py>(&self, py: Python<'py>) -> PyResult<Vec<Bound<'py, PyAny>>> {
        let mut last: Option<(i64, Bound<'py, PyAny>)> = None;
        let time = |event: Event<'_>| {
            let micros = event.time().as_micros();
            let same = last.take().filter(|(before, _)| *before == micros).map(|(_, time)| time);
            let time = same.map_or_else(|| scalars::time(py, Kind::Timestamp, micros), Ok)?;
            Ok(last.insert((micros, time)).1.clone())
        };
        self.batch.get()?.events().map(time).collect()
    }

    /// Returns the values, as they were emitted. `maker` gets each variant's class and the types of its fields, and returns the
    /// function that takes those fields.
    fn values<'py>(&self, maker: &Bound<'py, PyAny>) -> PyResult<Vec<Bound<'py, PyAny>>> {
        let py = maker.py();
        let mut makers: Vec<(&Variant, Bound<'py, PyAny>)> = Vec::new();
        let mut values = Vec::new();
        for event in self.batch.get()?.events() {
            let (reply, bytes) = event.as_emitted();
            let variant = variant_of(py, reply, &bytes)?;
            let index = makers.iter().position(|(known, _)| std::ptr::eq(*known, variant)).unwrap_or(makers.len());
            if index == makers.len() {
                let types: Vec<_> = variant.fields.iter().map(|field| field.ty.name()).collect();
                makers.push((variant, maker.call1((values::variant_class(py, reply, variant)?, types))?));
            }
            let fields = variant
                .fields
                .iter()
                .map(|field| values::read(py, &field.ty, &bytes[field.offset as usize..], &self.of.names));
            values.push(makers[index].1.call1(PyTuple::new(py, fields.collect::<PyResult<Vec<_>>>()?)?)?);
        }
        Ok(values)
    }

    /// Copies the events into the rows of a table. It has columns for the replies named in `kinds`, or for all. An event that has no
    /// counterpart among them adds its own.
    fn rows(&self, py: Python<'_>, kinds: Option<Vec<String>>) -> PyResult<Rows> {
        let reply = &self.of.schema.reply;
        let is_chosen = |variant: &&Variant| kinds.as_ref().is_none_or(|kinds| kinds.contains(&variant.name));
        let mut shown: Vec<&Variant> = variants(reply).iter().filter(is_chosen).collect();
        let own = shown.len();
        let mut events: Vec<(Event<'_>, usize, Cow<'_, [u8]>)> = Vec::new();
        for event in self.batch.get()?.events() {
            let (emitted, bytes) = event.as_emitted();
            let (of, bytes) = event.converted().map_or((emitted, bytes), |converted| (reply, converted));
            let variant = variant_of(py, of, &bytes)?;
            let tag = shown.iter().position(|known| std::ptr::eq(*known, variant)).unwrap_or(shown.len());
            if tag == shown.len() {
                shown.push(variant);
            }
            events.push((event, tag, bytes));
        }
        let mut shown: Vec<Variant> = shown.into_iter().cloned().collect();
        let (own, others) = shown.split_at_mut(own);
        others.iter_mut().for_each(|other| rename_conflicts(other, own));
        let flat = Flat::of_events(&shown, self.batch.get()?.key_type())
            .map_err(|error| errors::error(py, format!("cannot make a table of the events: {error}")))?;
        Ok(Rows(flat.event_rows(events.iter().map(|(event, tag, bytes)| (event, *tag, &**bytes)))))
    }
}

/// Renames the fields that have other types among the `own` variants, whose columns must keep their names in every batch.
fn rename_conflicts(other: &mut Variant, own: &[Variant]) {
    for field in &mut other.fields {
        if own.iter().flat_map(|own| &own.fields).any(|own| own.name == field.name && own.ty != field.ty) {
            field.name = format!("{}_{}", other.name, field.name);
        }
    }
}

/// Checks a value of a `Reply`, and returns its variant.
fn variant_of<'a>(py: Python<'_>, reply: &'a Type, bytes: &[u8]) -> PyResult<&'a Variant> {
    let tag = bytes.first_chunk().filter(|_| reply.accepts(bytes)).map(|tag| u32::from_le_bytes(*tag));
    let variant = tag.and_then(|tag| variants(reply).get(tag as usize));
    variant.ok_or_else(|| errors::error(py, format!("cannot decode the node's {} bytes as an event", bytes.len())))
}
