//! The native side of Python's `Cluster` and `Actors`.

use std::path::PathBuf;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyDict;
use ringhold_actor::id::Recipient;
use ringhold_actor::json::TypeNames;
use ringhold_actor::schema::Schema;
use ringhold_actor::schema::lineage::Edits;
use ringhold_actor::schema::packed::payload::{packed, unpack};
use ringhold_actor::suggest;
use ringhold_client::client::dynamic::{check_owner, with_name};
use ringhold_client::client::{AskError, Client, Code, Error, Idempotent, Options};
use ringhold_wire::idempotency::check_key;
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{Files, Identity, Role};
use ringhold_wire::wire::NamedActor;
use ringhold_wire::wire::program::DeploySource;

use crate::call::{Call, Spawned};
use crate::process::{Local, Process};
use crate::session::{Learned, Session};
use crate::values::keys::{self, Key};
use crate::{deploy, errors, values};

/// Longer times, such as `math.inf`, are cut to this, which a clock can still add.
const FOR_EVER: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

#[pyclass(frozen, module = "ringhold._native")]
pub struct Connection {
    session: Local<Arc<Session>>,
}

#[pyclass(frozen, module = "ringhold._native")]
pub struct ActorType {
    session: Local<Arc<Session>>,
    learned: Learned,
    ask_deadline: Duration,
    /// The key of single asks and tells.
    idempotency_key: Option<String>,
}

/// Returns a call that returns a [`Connection`]. `own` is a certificate and its key.
#[pyfunction]
pub fn connect(
    py: Python<'_>,
    address: String,
    ca: PathBuf,
    own: Option<(PathBuf, PathBuf)>,
    timeout: f64,
    stuck_after: f64,
) -> PyResult<Call> {
    let (timeout, stuck_after) = (seconds(timeout)?, seconds(stuck_after)?);
    let identity = Identity::load(Files { ca, own }, Role::Client, &RealNetwork)
        .map_err(|error| errors::error(py, error.to_string()))?;
    let options = Options {
        name: format!("ringhold {} (Python)", env!("CARGO_PKG_VERSION")),
        ask_deadline: timeout,
        connect_deadline: timeout,
        stuck_after,
        ..Options::new(address, identity)
    };
    let process = Process::start(py)?;
    // On the runtime's threads: the caller's may have inherited the state of its random numbers from a fork.
    let work = async move { Spawned::new(process, Session::open(process, options)).await };
    Ok(Call::new(work, |py, session| {
        let session = session.map_err(|error| errors::of_client(py, &error))?;
        Connection { session: Local::new(session) }.into_py_any(py)
    }))
}

impl Connection {
    /// Fails after a fork, and once it is closed.
    pub fn client(&self) -> PyResult<Client> {
        self.session.get()?.client(0)
    }

    pub fn session(&self) -> PyResult<&Arc<Session>> {
        self.session.get()
    }
}

#[pymethods]
impl Connection {
    fn type_names(&self) -> PyResult<Vec<String>> {
        Ok(self.session.get()?.type_names())
    }

    /// Returns a type that was learned already.
    fn actor_type(&self, name: &str) -> PyResult<ActorType> {
        self.client()?;
        let session = self.session.get()?;
        let learned = session.find(name).ok_or_else(|| {
            let hint = suggest::hint(name, session.type_names().iter().map(String::as_str));
            errors::unknown_type(format!("the cluster has no actor type `{name}`; {hint}"))
        })?;
        Ok(ActorType {
            session: Local::new(session.clone()),
            learned,
            ask_deadline: session.options.ask_deadline,
            idempotency_key: None,
        })
    }

    /// Learns the types that have appeared since connecting.
    fn refresh(&self) -> PyResult<Call> {
        let (session, client, process) = (self.session.get()?.clone(), self.client()?, Process::current()?);
        Ok(Call::new(async move { Spawned::new(process, async move { session.refresh(&client).await }).await }, none))
    }

    /// Returns the hash of the cluster's source file, and the schemas of its types as JSON.
    fn source_schemas(&self) -> PyResult<Call> {
        deploy::source_schemas(self.client()?)
    }

    /// Deploys a source file. The call returns a warning for each kind of message that could not be converted.
    fn deploy(&self, file: String, text: String, drops: Vec<String>, renames: Vec<(String, String)>) -> PyResult<Call> {
        deploy::deploy(
            self.session.get()?.clone(),
            DeploySource::File { file, text },
            Edits { drops, renames, is_rollback: false },
        )
    }

    /// Returns a new connection if the cluster's layouts differ from those that this one has learned, or else `None`.
    fn renewed(&self) -> PyResult<Call> {
        self.client()?;
        let (session, process) = (self.session.get()?.clone(), Process::current()?);
        let work = async move { Spawned::new(process, deploy::renewed(session)).await };
        Ok(Call::new(work, |py, session| {
            let session = session.map_err(|error| errors::of_client(py, &error))?;
            session.map(|session| Connection { session: Local::new(session) }).into_py_any(py)
        }))
    }

    fn flush(&self) -> PyResult<Call> {
        let clients = self.session.get()?.clients()?;
        let work = async move {
            for client in clients {
                client.flush().await?;
            }
            Ok(())
        };
        Ok(Call::new(work, none).brief())
    }

    fn make_durable(&self) -> PyResult<Call> {
        let clients = self.session.get()?.clients()?;
        let work = async move {
            for client in clients {
                client.make_durable().await?;
            }
            Ok(())
        };
        Ok(Call::new(work, none))
    }

    fn settle(&self, timeout: Option<f64>) -> PyResult<Call> {
        let session = self.session.get()?;
        let (clients, limit) = (session.clients()?, timeout.map_or(Ok(session.options.ask_deadline), seconds)?);
        let work = async move {
            let began = std::time::Instant::now();
            for client in clients {
                let settled = client.settle(limit.saturating_sub(began.elapsed())).await?;
                if !settled.settled {
                    return Ok(Some(settled.queued));
                }
            }
            Ok(None)
        };
        Ok(Call::new(work, move |py, queued| match queued.map_err(|error| errors::of_client(py, &error))? {
            None => Ok(py.None()),
            Some(queued) => Err(errors::deadline(format!(
                "the actors did not settle within {limit:?}: they are still busy ({queued} messages are queued), or a node is down"
            ))),
        }))
    }

    /// Returns `None` in a forked child, which has nothing to close. With `is_impatient`, it waits only for the timeout of an ask.
    #[pyo3(signature = (is_impatient = false))]
    fn close(&self, is_impatient: bool) -> Option<Call> {
        let session = self.session.get().ok()?.clone();
        Some(Call::new(async move { session.close(is_impatient).await }, none).brief())
    }
}

impl ActorType {
    /// Fails after a fork, and once it is closed.
    pub fn client(&self) -> PyResult<Client> {
        self.session.get()?.client(self.learned.client)
    }

    pub fn session(&self) -> PyResult<&Arc<Session>> {
        self.session.get()
    }

    /// Returns which of the session's clients has announced this type.
    pub fn client_index(&self) -> usize {
        self.learned.client
    }

    pub fn schema(&self) -> &Arc<Schema> {
        &self.learned.schema
    }

    pub fn names(&self) -> &Arc<TypeNames> {
        &self.learned.names
    }

    pub fn ask_deadline(&self) -> Duration {
        self.ask_deadline
    }

    /// Fails after a fork.
    fn try_clone(&self) -> PyResult<ActorType> {
        let (session, learned) = (Local::new(self.session.get()?.clone()), self.learned.clone());
        Ok(ActorType {
            session,
            learned,
            ask_deadline: self.ask_deadline,
            idempotency_key: self.idempotency_key.clone(),
        })
    }

    /// Returns the sender for messages with an idempotency key, if there is a key.
    fn idempotent_sender(&self, client: &Client) -> Option<Idempotent> {
        Some(client.idempotent(self.idempotency_key.as_ref()?).within(self.ask_deadline))
    }

    /// Returns a message's receiver and payload.
    pub fn encode(
        &self,
        key: &Key,
        message: &Bound<'_, PyAny>,
        fields: &Bound<'_, PyDict>,
    ) -> PyResult<(Recipient, Vec<u8>)> {
        let mut payload = values::message(&self.schema().message, message, fields, self.names())?;
        key.0.write(&self.schema().message, &mut payload);
        Ok((key.0.recipient(self.schema().type_id()), packed(&self.schema().message, payload)))
    }

    fn encode_broadcast(&self, message: &Bound<'_, PyAny>, fields: &Bound<'_, PyDict>) -> PyResult<Vec<u8>> {
        let of = &self.schema().message;
        Ok(packed(of, values::message(of, message, fields, self.names())?))
    }
}

#[pymethods]
impl ActorType {
    #[getter]
    fn name(&self) -> &str {
        &self.schema().name
    }

    /// Returns the same type with another deadline.
    fn within(&self, timeout: f64) -> PyResult<ActorType> {
        Ok(ActorType { ask_deadline: seconds(timeout)?, ..self.try_clone()? })
    }

    /// Returns the same type with an idempotency key.
    fn idempotent(&self, py: Python<'_>, key: String) -> PyResult<ActorType> {
        check_key(&key).map_err(|why| errors::coded(py, Code::InvalidArgument, why))?;
        Ok(ActorType { idempotency_key: Some(key), ..self.try_clone()? })
    }

    /// Returns the schema as JSON.
    fn schema_text(&self) -> String {
        ringhold_actor::json::schema_to_text(self.schema())
    }

    /// Returns whether a variant of a program that release 0.3.0 has stored may be the one that a class calls `later`.
    #[staticmethod]
    fn may_succeed(early: &str, later: &str) -> bool {
        ringhold_actor::schema::translated::may_succeed(early, later)
    }

    fn key(&self, value: &Bound<'_, PyAny>) -> PyResult<Key> {
        keys::of_schema(self.schema(), value).map(Key)
    }

    fn ask(&self, key: &Key, message: &Bound<'_, PyAny>, fields: &Bound<'_, PyDict>) -> PyResult<Call> {
        let (to, payload) = self.encode(key, message, fields)?;
        let (client, key, limit, learned) = (self.client()?, key.0.clone(), self.ask_deadline, self.learned.clone());
        let (asker, idempotent) = (client.clone(), self.idempotent_sender(&client));
        let work = async move {
            match idempotent {
                Some(sender) => sender.ask_raw(to, &payload).await,
                None => client.ask_raw(to, &payload, limit).await,
            }
        };
        let finish = move |py: Python<'_>, reply: Result<Vec<u8>, AskError>| {
            let name = || format!("`{}` {key}", learned.schema.name);
            let reply = reply.map_err(|error| errors::of_ask(py, &with_name(error, name())))?;
            let reply = unpack(&learned.schema.reply, &reply).unwrap_or_default();
            values::read(py, &learned.schema.reply, &reply, &learned.names)
        };
        Ok(Call::new(work, finish).brief().asked_by(asker))
    }

    /// Sends a message if there is room. If not, returns the call that waits for room. With an idempotency key, there is always a call.
    fn tell(&self, key: &Key, message: &Bound<'_, PyAny>, fields: &Bound<'_, PyDict>) -> PyResult<Option<Call>> {
        // CPython 3.11 notices a signal that another thread has received only when it takes the GIL, which a loop of tells never releases.
        message.py().check_signals()?;
        let (to, payload) = self.encode(key, message, fields)?;
        let client = self.client()?;
        if let Some(sender) = self.idempotent_sender(&client) {
            let name = format!("`{}` {}", self.schema().name, key.0);
            let finish = |py: Python<'_>, told: Result<(), AskError>| {
                told.map(|()| py.None()).map_err(|error| errors::of_ask(py, &with_name(error, name)))
            };
            return Ok(Some(Call::new(async move { sender.tell_raw(to, &payload).await }, finish).brief()));
        }
        let mut work = Box::pin(async move { client.tell_raw(to, &payload).await });
        let _runtime = self.session.get()?.process.runtime.enter();
        match work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(told) => none(message.py(), told).map(|_| None),
            Poll::Pending => {
                let session = self.session()?.clone();
                let work = async move { session.while_open(work).await.unwrap_or(Err(Error::Closed)) };
                Ok(Some(Call::new(work, none).brief()))
            }
        }
    }

    fn tell_every(&self, message: &Bound<'_, PyAny>, fields: &Bound<'_, PyDict>) -> PyResult<Call> {
        let payload = self.encode_broadcast(message, fields)?;
        let (client, session, of) = (self.client()?, self.session()?.clone(), self.schema().type_id());
        let work =
            async move { session.while_open(client.tell_every_raw(of, &payload)).await.unwrap_or(Err(Error::Closed)) };
        Ok(Call::new(work, none).brief())
    }

    fn step_every(
        &self,
        message: &Bound<'_, PyAny>,
        ticks: &Bound<'_, PyAny>,
        fields: &Bound<'_, PyDict>,
    ) -> PyResult<Call> {
        let invalid =
            |_| PyValueError::new_err(format!("the number of ticks is a non-negative integer, not {ticks:?}"));
        let ticks: u64 = ticks.extract().map_err(invalid)?;
        let payload = self.encode_broadcast(message, fields)?;
        let (client, session, of, limit) =
            (self.client()?, self.session()?.clone(), self.schema().clone(), self.ask_deadline);
        let work = async move { session.while_open(client.step_every_raw(&of, &payload, ticks, &|| limit)).await };
        Ok(Call::new(work, |py, stepped| {
            let Err(error) = stepped.ok_or_else(errors::closed)? else { return Ok(py.None()) };
            let exception = errors::coded(py, error.code(), error.to_string());
            exception.value(py).setattr("ticks_done", error.ticks_done())?;
            Err(exception)
        }))
    }

    fn state(&self, key: &Key) -> PyResult<Call> {
        let (client, key, limit, learned) = (self.client()?, key.0.clone(), self.ask_deadline, self.learned.clone());
        let work = async move {
            let (admin, type_id) = (client.admin().within(limit), learned.schema.type_id());
            let typed = key.to_string();
            let actor = admin.inspect(NamedActor { type_id, key: key.key.into(), typed, tenant: None }).await?;
            if actor.layout_hash == learned.schema.layout_hash() {
                check_owner(&learned.schema, &key, actor.form, &actor.state)?;
                return Ok((Some(learned.schema), actor.state));
            }
            // The type was upgraded, and states are not converted back.
            let now = admin.actor_types().await?.into_iter().find(|ty| ty.layout_hash == actor.layout_hash);
            now.as_ref().map(|now| check_owner(&now.schema, &key, actor.form, &actor.state)).transpose()?;
            Ok((now.map(|now| Arc::new(now.schema)), actor.state))
        };
        let names = self.names().clone();
        let finish = move |py: Python<'_>, state: Result<(Option<Arc<Schema>>, Vec<u8>), Error>| match state
            .map_err(|error| errors::of_client(py, &error))?
        {
            (Some(schema), state) => values::read(py, &schema.state, &state, &names),
            (None, _) => Err(errors::error(
                py,
                "the actor's type is being upgraded: try again when all nodes have the same".into(),
            )),
        };
        Ok(Call::new(work, finish).brief())
    }
}

pub fn none(py: Python<'_>, result: Result<(), Error>) -> PyResult<Py<PyAny>> {
    result.map(|()| py.None()).map_err(|error| errors::of_client(py, &error))
}

pub fn seconds(seconds: f64) -> PyResult<Duration> {
    match seconds > 0.0 {
        true => Ok(Duration::from_secs_f64(seconds.min(FOR_EVER.as_secs_f64()))),
        false => Err(PyValueError::new_err(format!("a timeout is a number of seconds above zero, not {seconds}"))),
    }
}
