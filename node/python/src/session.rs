//! The clients behind one `Cluster`, from connecting until they are closed: by hand, when dropped, or when the interpreter exits.

use std::future::poll_fn;
use std::io::Write;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use pyo3::prelude::*;
use ringhold_actor::json::TypeNames;
use ringhold_actor::schema::Schema;
use ringhold_client::client::{Client, Error, Options, Snapshot, dynamic};
use ringhold_wire::wire::TypeLayout;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};

use crate::call::Call;
use crate::process::Process;
use crate::{errors, producer};

/// How long a process that is ending waits before it prints why.
const SILENT_WAIT: Duration = Duration::from_secs(10);
/// Python's own exit code for a failure during its cleanup.
pub const FAILED_AT_EXIT: i32 = 120;
/// How long closing waits for the nodes to take note, once all messages are durable.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

pub struct Session {
    pub options: Options,
    /// A client names its layouts when it connects, so types that appear later get another. Each type stays with its first
    /// client, which keeps its messages in order.
    clients: Mutex<Vec<Client>>,
    types: Mutex<Vec<Learned>>,
    /// Snapshots are closed before the clients, or the nodes would keep them for a minute.
    pub snapshots: Mutex<Vec<Weak<Snapshot>>>,
    producers: Mutex<Vec<Weak<producer::Open>>>,
    is_closed: watch::Sender<bool>,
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

/// The sessions that the interpreter must wait for when it exits.
#[derive(Default)]
pub struct Sessions {
    open: Vec<Weak<Session>>,
    flushing: Vec<JoinHandle<()>>,
    /// The errors of sessions that were dropped without being closed.
    failures: Vec<String>,
}

impl Session {
    /// Connects, and learns the cluster's actor types.
    pub async fn open(process: &'static Process, options: Options) -> Result<Arc<Session>, Error> {
        let first = dynamic::Session::open(&options, options.ask_deadline).await?;
        let names = first.names.clone();
        let (clients, types, snapshots, producers, is_closed) = Default::default();
        let session = Arc::new(Session { options, clients, types, snapshots, producers, is_closed, process });
        session.add(first, names);
        let mut sessions = process.sessions.lock();
        sessions.open.retain(|open| open.strong_count() > 0);
        sessions.open.push(Arc::downgrade(&session));
        Ok(session)
    }

    /// Learns the types that have appeared since connecting.
    pub async fn refresh(&self, client: &Client) -> Result<(), Error> {
        let mut types = client.admin().actor_types().await?;
        let names = dynamic::type_names(&types);
        types.retain(|ty| self.find(&ty.schema.name).is_none());
        if !types.is_empty() {
            self.add(dynamic::Session::with_types(&self.options, types).await?, names);
        }
        Ok(())
    }

    /// Takes the client of a session, for that session's types.
    fn add(&self, session: dynamic::Session, names: TypeNames) {
        let names = Arc::new(names);
        let mut clients = self.clients.lock();
        let client = clients.len();
        clients.push(session.client);
        let learned =
            session.types.into_iter().map(|ty| Learned { schema: Arc::new(ty.schema), names: names.clone(), client });
        self.types.lock().extend(learned);
    }

    pub fn find(&self, name: &str) -> Option<Learned> {
        self.types.lock().iter().find(|ty| ty.schema.name == name).cloned()
    }

    /// Returns the addresses of the nodes that the clients use, and the configured ones.
    pub fn addresses(&self) -> Vec<String> {
        let mut addresses: Vec<String> = self.clients.lock().iter().map(Client::address).collect();
        let others: Vec<_> = self.options.addresses.iter().filter(|it| !addresses.contains(it)).cloned().collect();
        addresses.extend(others);
        addresses
    }

    pub fn type_names(&self) -> Vec<String> {
        let mut names: Vec<String> = self.types.lock().iter().map(|ty| ty.schema.name.clone()).collect();
        names.sort();
        names.dedup();
        names
    }

    pub fn client(&self, index: usize) -> PyResult<Client> {
        self.clients.lock().get(index).filter(|_| !*self.is_closed.borrow()).cloned().ok_or_else(errors::closed)
    }

    pub fn clients(&self) -> PyResult<Vec<Client>> {
        if *self.is_closed.borrow() { Err(errors::closed()) } else { Ok(self.clients.lock().clone()) }
    }

    /// Returns a client that announces the layouts of all types of `clients`.
    pub async fn client_of_all_types(&self, mut clients: Vec<Client>) -> Result<Client, Error> {
        if clients.len() == 1 {
            return Ok(clients.remove(0));
        }
        let types = self.types.lock().iter().map(|learned| TypeLayout::of(&learned.schema)).collect();
        let addresses = self.addresses();
        Client::connect(Options { types, addresses, ..self.options.clone() }).await
    }

    /// Makes [`Session::close`] close this producer.
    pub fn add_producer(&self, open: &Arc<producer::Open>) {
        let mut producers = self.producers.lock();
        producers.retain(|other| other.strong_count() > 0);
        producers.push(Arc::downgrade(open));
    }

    /// Runs work that sends messages, and returns `None` once closing begins. Closing covers all that it has sent.
    pub async fn while_open<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut watched = self.is_closed.subscribe();
        let (mut work, mut closing) = (pin!(work), pin!(watched.changed()));
        poll_fn(|cx| {
            let has_changed = closing.as_mut().poll(cx).is_ready();
            // Closing waits for this borrow, and so for a poll that is under way.
            let is_closed = self.is_closed.borrow();
            if has_changed || *is_closed { Poll::Ready(None) } else { work.as_mut().poll(cx).map(Some) }
        })
        .await
    }

    /// Makes all messages durable, and closes. If this is interrupted, the drop or the exit continues to wait.
    pub async fn close(&self, is_impatient: bool) -> Result<(), Error> {
        self.is_closed.send_replace(true);
        let clients = self.clients.lock().clone();
        let waited = self.options.ask_deadline;
        let late = Error::Timeout { doing: "confirmation of the last messages, which may be lost", waited };
        let limit = if is_impatient { waited } else { Duration::MAX };
        let mut flushed = timeout(limit, make_durable(&clients)).await.unwrap_or(Err(late));
        let producers = std::mem::take(&mut *self.producers.lock());
        for open in producers.iter().filter_map(Weak::upgrade) {
            let late = Error::Timeout { doing: "a producer's last messages to become durable", waited };
            flushed = flushed.and(timeout(limit, producer::close(&open, true)).await.unwrap_or(Err(late)));
        }
        let snapshots = std::mem::take(&mut *self.snapshots.lock());
        let releases = snapshots.iter().filter_map(Weak::upgrade).map(|snapshot| Snapshot::clone(&snapshot).close());
        let releases: Vec<_> = releases.map(|release| self.process.runtime.spawn(release)).collect();
        let until = Instant::now() + CLOSE_TIMEOUT;
        for release in releases {
            let _ = timeout_at(until, release).await;
        }
        let mut closed = Ok(());
        for client in clients {
            // Only asks can still be in flight, and their callers have abandoned them or are about to lose them.
            closed = closed.and(timeout(CLOSE_TIMEOUT, client.disconnect()).await.unwrap_or(Ok(())));
        }
        self.clients.lock().clear();
        flushed.and(closed)
    }
}

/// Makes all messages durable. The clients close when their last clones are dropped, which a table may still hold.
impl Drop for Session {
    fn drop(&mut self) {
        let (clients, process) = (std::mem::take(self.clients.get_mut()), self.process);
        let flushing = process.runtime.spawn(async move {
            if let Err(error) = make_durable(&clients).await {
                process.sessions.lock().failures.push(error.to_string());
            }
        });
        let mut sessions = process.sessions.lock();
        sessions.flushing.retain(|flushing| !flushing.is_finished());
        sessions.flushing.push(flushing);
    }
}

async fn make_durable(clients: &[Client]) -> Result<(), Error> {
    let mut result = Ok(());
    for client in clients {
        result = result.and(client.prepare_close().await);
    }
    result
}

/// Makes the process exit with an error, after the interpreter has finished its cleanup.
#[pyfunction]
pub fn fail_at_exit() {
    extern "C" fn exit() {
        std::process::exit(FAILED_AT_EXIT);
    }
    // SAFETY: the caller is attached to the interpreter, and the function uses no part of Python.
    if unsafe { pyo3::ffi::Py_AtExit(Some(exit)) } != 0 {
        exit();
    }
}

/// Makes the messages of every connection of this process durable, and closes it if `close`. The call returns a list of error messages.
#[pyfunction]
pub fn flush_all(close: bool) -> Option<Call> {
    let process = Process::current().ok()?;
    let work = async move {
        let open = process.sessions.lock().open.clone();
        let mut failures = Vec::new();
        for session in open.iter().filter_map(Weak::upgrade) {
            let result = if close {
                session.close(false).await
            } else {
                let clients = session.clients.lock().clone();
                make_durable(&clients).await
            };
            failures.extend(result.err().map(|error| error.to_string()));
        }
        let dropped = std::mem::take(&mut process.sessions.lock().flushing);
        for flushing in dropped {
            failures.extend(flushing.await.err().map(|error| error.to_string()));
        }
        failures.append(&mut process.sessions.lock().failures);
        failures
    };
    let work = async move {
        let mut work = pin!(work);
        if let Ok(failures) = timeout(SILENT_WAIT, &mut work).await {
            return failures;
        }
        // A closed stderr must not end the wait.
        let _ = writeln!(std::io::stderr(), "ringhold: waiting until the last messages are durable");
        work.await
    };
    Some(Call::new(work, |py, failures| Ok(failures.into_pyobject(py)?.unbind())))
}
