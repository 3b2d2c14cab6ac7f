//! The native side of Python's `Producer`.

use std::borrow::Cow;
use std::sync::Arc;

use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::PyDict;
use ringhold_client::client::{self, Code, Error, Failed};
use tokio::sync::Mutex;

use crate::call::{Call, Spawned};
use crate::client::{ActorType, Connection, none};
use crate::errors;
use crate::process::Local;
use crate::session::Session;
use crate::values::keys::Key;

/// A producer until it is closed. The lock gives each call consecutive offsets.
pub type Open = Mutex<Option<client::Producer>>;

#[pyclass(frozen, module = "ringhold._native")]
pub struct Producer {
    open: Local<Arc<Open>>,
    session: Local<Arc<Session>>,
    /// How many of the session's clients existed when it was opened. Nodes do not check the layouts of later types.
    clients: usize,
    offsets: Box<dyn Fn() -> (u64, u64) + Send + Sync>,
    /// A copy that can be read while a batch is sent.
    fingerprint: Arc<parking_lot::Mutex<Vec<u8>>>,
}

#[pymethods]
impl Producer {
    /// Returns a call that returns the producer.
    #[staticmethod]
    fn open(connection: &Connection, name: String) -> PyResult<Call> {
        let (session, clients) = (connection.session()?.clone(), connection.session()?.clients()?);
        let (process, count, same) = (session.process, clients.len(), session.clone());
        let opening = async move { same.client_of_all_types(clients).await?.producer(&name).await };
        Ok(Call::new(async move { Spawned::new(process, opening).await }, move |py, opened| {
            let producer = opened.map_err(|error| errors::of_client(py, &error))?;
            let fingerprint = Arc::new(parking_lot::Mutex::new(producer.fingerprint().to_vec()));
            let (offsets, open) = (Box::new(producer.watch()), Arc::new(Mutex::new(Some(producer))));
            session.add_producer(&open);
            Producer { open: Local::new(open), session: Local::new(session), clients: count, offsets, fingerprint }
                .into_py_any(py)
        }))
    }

    #[getter]
    fn position(&self) -> u64 {
        (self.offsets)().0
    }

    #[getter]
    fn next_offset(&self) -> u64 {
        (self.offsets)().1
    }

    fn tell(
        &self,
        actors: &ActorType,
        key: &Key,
        message: &Bound<'_, PyAny>,
        fields: &Bound<'_, PyDict>,
        offset: Option<u64>,
    ) -> PyResult<Call> {
        // See `ActorType::tell`.
        message.py().check_signals()?;
        let ((to, payload), open) = (actors.encode(key, message, fields)?, self.for_type(actors)?);
        let telling = async move {
            let mut open = open.lock().await;
            let producer = open.as_mut().ok_or_else(closed)?;
            producer.tell_raw(offset.unwrap_or(producer.next_offset()), to, &payload).await
        };
        self.while_open(telling)
    }

    #[getter]
    fn fingerprint(&self) -> Cow<'static, [u8]> {
        self.fingerprint.lock().clone().into()
    }

    fn flush(&self, fingerprint: Option<&[u8]>) -> PyResult<Call> {
        let open = self.open.get()?.clone();
        let fingerprint = fingerprint.map(<[u8]>::to_vec);
        let stored = self.fingerprint.clone();
        self.while_open(async move {
            let mut open = open.lock().await;
            let producer = open.as_mut().ok_or_else(closed)?;
            producer.flush_with(fingerprint).await?;
            *stored.lock() = producer.fingerprint().to_vec();
            Ok(())
        })
    }

    fn skip_to(&self, offset: u64) -> PyResult<Call> {
        let open = self.open.get()?.clone();
        self.while_open(async move { open.lock().await.as_mut().ok_or_else(closed)?.skip_to(offset) })
    }

    fn reached(&self) -> PyResult<Call> {
        let open = self.open.get()?.clone();
        let session = self.session.get()?.clone();
        let reading = async move { open.lock().await.as_mut().ok_or_else(closed)?.reached().await };
        Ok(Call::new(async move { session.while_open(reading).await.unwrap_or(Err(Error::Closed)) }, |py, reached| {
            reached.map_err(|error| errors::of_client(py, &error))?.into_py_any(py)
        }))
    }

    /// Returns `None` in a forked child, which has nothing to close.
    fn close(&self, flush: bool) -> Option<Call> {
        let open = self.open.get().ok()?.clone();
        Some(Call::new(async move { close(&open, flush).await }, none).brief())
    }
}

impl Producer {
    /// Returns the producer for sending to these actors.
    pub fn for_type(&self, actors: &ActorType) -> PyResult<Arc<Open>> {
        if actors.client_index() >= self.clients {
            let name = &actors.schema().name;
            return Err(errors::unknown_type(format!(
                "the type `{name}` was learned after the producer was opened: open the producer again"
            )));
        }
        self.open.get().cloned()
    }

    fn while_open(&self, work: impl Future<Output = Result<(), Error>> + Send + 'static) -> PyResult<Call> {
        let session = self.session.get()?.clone();
        Ok(Call::new(async move { session.while_open(work).await.unwrap_or(Err(Error::Closed)) }, none).brief())
    }
}

pub async fn close(open: &Open, flush: bool) -> Result<(), Error> {
    let producer = open.lock().await.take();
    match producer.filter(|_| flush) {
        Some(producer) => producer.close().await,
        None => Ok(()),
    }
}

pub fn closed() -> Error {
    Error::Failed(Failed::new(Code::ClientClosed, "the producer was closed: open it again"))
}
