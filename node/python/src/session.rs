//! The clients behind one `Cluster`, from connecting until they are closed: by hand, when dropped, or when the interpreter exits.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use pyo3::prelude::*;
use ringhold_client::client::{Client, Error, Options};
use ringhold_kernels::json::TypeNames;
use ringhold_kernels::schema::Schema;
use ringhold_wire::wire::{ActorType, Request, Response, TypeLayout};
use tokio::task::JoinHandle;

use crate::call::Call;
use crate::errors;
use crate::process::Process;

pub struct Session {
    pub options: Options,
    /// A client names its layouts when it connects, so types that appear later get another. Each type stays with its first
    /// client, which keeps its messages in order.
    clients: Mutex<Vec<Client>>,
    types: Mutex<Vec<Learned>>,
    is_closed: AtomicBool,
    pub process: &'static Process,
}

/// An actor type in the layout that the nodes were told to expect.
#[derive(Clone)]
pub struct Learned {
    pub schema: Arc<Schema>,
    pub names: Arc<TypeNames>,
    /// The index of its client.
    pub client: usize,
}

/// What the exit of the interpreter has to wait for.
#[derive(Default)]
pub struct Sessions {
    open: Vec<Weak<Session>>,
    closing: Vec<JoinHandle<()>>,
    /// The failures of those that were dropped without being closed.
    failures: Vec<String>,
}

impl Session {
    /// Connects twice: once to learn the types, and then with their layouts, so that a node that has changed one converts
    /// messages or refuses them, and never misreads them.
    pub async fn open(process: &'static Process, options: Options) -> Result<Arc<Session>, Error> {
        let types = actor_types(&Client::connect(options.clone()).await?, options.ask_deadline).await?;
        let (clients, is_closed) = Default::default();
        let session = Arc::new(Session { options, clients, types: Mutex::default(), is_closed, process });
        session.add(types).await?;
        let mut sessions = process.sessions.lock();
        sessions.open.retain(|open| open.strong_count() > 0);
        sessions.open.push(Arc::downgrade(&session));
        Ok(session)
    }

    /// Learns the types that have appeared since connecting.
    pub async fn refresh(&self, client: &Client) -> Result<(), Error> {
        let types = actor_types(client, self.options.ask_deadline).await?;
        if types.iter().any(|ty| self.find(&ty.schema.name).is_none()) { self.add(types).await } else { Ok(()) }
    }

    async fn add(&self, types: Vec<ActorType>) -> Result<(), Error> {
        let mut schemas: Vec<Schema> = types.into_iter().map(|ty| ty.schema).collect();
        let names = Arc::new(TypeNames::of(&schemas));
        schemas.retain(|schema| self.find(&schema.name).is_none());
        let options = Options { types: schemas.iter().map(TypeLayout::of).collect(), ..self.options.clone() };
        let connected = Client::connect(options).await?;
        let mut clients = self.clients.lock();
        let client = clients.len();
        clients.push(connected);
        let learned =
            schemas.into_iter().map(|schema| Learned { schema: Arc::new(schema), names: names.clone(), client });
        self.types.lock().extend(learned);
        Ok(())
    }

    pub fn find(&self, name: &str) -> Option<Learned> {
        self.types.lock().iter().find(|ty| ty.schema.name == name).cloned()
    }

    pub fn type_names(&self) -> Vec<String> {
        let mut names: Vec<String> = self.types.lock().iter().map(|ty| ty.schema.name.clone()).collect();
        names.sort();
        names.dedup();
        names
    }

    pub fn client(&self, index: usize) -> PyResult<Client> {
        self.clients.lock().get(index).filter(|_| !self.is_closed.load(Relaxed)).cloned().ok_or_else(errors::closed)
    }

    pub fn clients(&self) -> PyResult<Vec<Client>> {
        if self.is_closed.load(Relaxed) { Err(errors::closed()) } else { Ok(self.clients.lock().clone()) }
    }

    /// Delivers what was told, and closes. If this is interrupted, the drop or the exit goes on waiting.
    pub async fn close(&self) -> Result<(), Error> {
        self.is_closed.store(true, Relaxed);
        let clients = self.clients.lock().clone();
        let closed = close(clients).await;
        self.clients.lock().clear();
        closed
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let (clients, process) = (std::mem::take(self.clients.get_mut()), self.process);
        let closing = process.runtime.spawn(async move {
            if let Err(error) = close(clients).await {
                process.sessions.lock().failures.push(error.to_string());
            }
        });
        let mut sessions = process.sessions.lock();
        sessions.closing.retain(|closing| !closing.is_finished());
        sessions.closing.push(closing);
    }
}

async fn close(clients: Vec<Client>) -> Result<(), Error> {
    let mut result = Ok(());
    for client in clients {
        result = result.and(client.close().await);
    }
    result
}

pub async fn actor_types(client: &Client, limit: Duration) -> Result<Vec<ActorType>, Error> {
    match client.request(Request::ActorTypes, limit).await? {
        Response::ActorTypes(types) => Ok(types),
        _ => Err(unexpected(client)),
    }
}

pub fn unexpected(client: &Client) -> Error {
    Error::Protocol { address: client.address(), detail: "unexpected response".into() }
}

/// Closes every connection of this process. The call returns what went wrong, as a list of texts.
#[pyfunction]
pub fn close_all() -> Option<Call> {
    let process = Process::current().ok()?;
    let work = async move {
        let open = std::mem::take(&mut process.sessions.lock().open);
        let mut failures = Vec::new();
        for session in open.iter().filter_map(Weak::upgrade) {
            failures.extend(session.close().await.err().map(|error| error.to_string()));
        }
        let closing = std::mem::take(&mut process.sessions.lock().closing);
        for closing in closing {
            failures.extend(closing.await.err().map(|error| error.to_string()));
        }
        failures.append(&mut process.sessions.lock().failures);
        failures
    };
    Some(Call::new(work, |py, failures| Ok(failures.into_pyobject(py)?.unbind())))
}
