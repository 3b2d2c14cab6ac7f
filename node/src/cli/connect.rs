//! A command's connection to a node.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;

use ringhold_cluster::state::DeviceNumber;
use ringhold_kernels::id::{ActorId, TypeId};
use ringhold_kernels::message::Reason;
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{Files, Identity, Role};
use ringhold_wire::wire::admin;
use ringhold_wire::wire::{
    ActorRequest, ActorState, ActorType, Busy, BusyOfTenants, DeviceStatus, Health, NamedActor, Request, Response,
    Status, StoppedActor, Tenancy,
};
use tokio::time::{Instant, timeout};

use super::exit::{self, Failure};
use super::{Globals, config};
use crate::client::{AskError, Client, Error, Options, each, in_trace};
use crate::config::{Format, Log};
use crate::runtime::logs;

/// A connection to a node that turns its errors into failures of the command.
pub struct Connection {
    client: Client,
    /// How long the whole command may wait for the node.
    deadline: Duration,
    /// The time that remains. It does not run while the command waits for something else, such as the user's answer.
    left: Cell<Duration>,
}

/// The trace that the command belongs to, as other tools set it for the programs that they start.
const TRACEPARENT: &str = "TRACEPARENT";

/// Connects, does the work, and closes.
pub fn run(globals: &Globals, work: impl AsyncFnOnce(&Connection) -> Result<u8, Failure>) -> Result<u8, Failure> {
    run_or(globals, work, |error| Err(failure(error)))
}

/// Does the same, for commands that treat a missing connection as an answer too.
pub fn run_or(
    globals: &Globals,
    work: impl AsyncFnOnce(&Connection) -> Result<u8, Failure>,
    not_connected: impl FnOnce(Error) -> Result<u8, Failure>,
) -> Result<u8, Failure> {
    connect(globals, |_| (), work, not_connected)
}

/// Does the same for commands that talk to actors: a node that is full or sheds load refuses them.
pub fn run_with_actors(
    globals: &Globals,
    work: impl AsyncFnOnce(&Connection) -> Result<u8, Failure>,
) -> Result<u8, Failure> {
    connect(globals, |options| options.admin = false, work, |error| Err(failure(error)))
}

/// Does the same for commands that run until they are interrupted: they wait for a node that has gone, for as long as it takes.
pub fn run_reconnecting(
    globals: &Globals,
    work: impl AsyncFnOnce(&Connection) -> Result<u8, Failure>,
) -> Result<u8, Failure> {
    connect(globals, |options| options.reconnect_limit = None, work, |error| Err(failure(error)))
}

fn connect(
    globals: &Globals,
    adjust: fn(&mut Options),
    work: impl AsyncFnOnce(&Connection) -> Result<u8, Failure>,
    not_connected: impl FnOnce(Error) -> Result<u8, Failure>,
) -> Result<u8, Failure> {
    logs::start(&Log { level: logs::level_of_client(globals.verbose), format: Format::Text });
    let mut options = Options { admin: true, ..options(globals)? };
    adjust(&mut options);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::new(exit::FAILED, format!("cannot start: {error}")))?;
    let began = Instant::now();
    let client = match runtime.block_on(Client::connect(options)) {
        Ok(client) => client,
        Err(error) => return not_connected(error),
    };
    let deadline = globals.deadline;
    let node = Connection { client, deadline, left: Cell::new(deadline.saturating_sub(began.elapsed())) };
    // Boxed, so that the runtime's code is compiled once and not for each command.
    let working: Pin<Box<dyn Future<Output = _> + '_>> = Box::pin(work(&node));
    let result = match std::env::var(TRACEPARENT).ok().filter(|parent| !parent.is_empty()) {
        Some(parent) => match in_trace(&parent, working) {
            Ok(working) => runtime.block_on(working),
            Err(bad) => Err(Failure::usage(format!("the environment variable {TRACEPARENT}: {bad}"))),
        },
        None => runtime.block_on(working),
    };
    // Tell the node, so that it need not find out by a timeout. The command does not care if the node fails now.
    let _ = runtime.block_on(async { timeout(CLOSE_LIMIT, node.client.close()).await });
    result
}

const CLOSE_LIMIT: Duration = Duration::from_millis(500);

/// Returns how to connect to the node that the global flags name.
pub fn options(globals: &Globals) -> Result<Options, Failure> {
    let config = config::values(globals)?;
    let addresses = match &globals.address[..] {
        [] => vec![reachable(config.node.listen).to_string()],
        named => named.to_vec(),
    };
    let data_dir = globals.data_dir.as_ref().unwrap_or(&config.node.data_dir);
    let folder = globals.tls.clone().unwrap_or_else(|| data_dir.join("tls"));
    let files = Files { ca: folder.join("ca.pem"), own: own(&folder) };
    match (File::open(&files.ca), &globals.tls) {
        (Ok(_), _) => {}
        (Err(error), None) if error.kind() == io::ErrorKind::NotFound && config.tls.ca_file.is_some() => {
            let what = "the node has certificates of its own (`[tls]` in its configuration)";
            return Err(Failure::usage(format!(
                "{what}: name a folder with those of a client or an operator with --tls"
            )));
        }
        (Err(error), None) if error.kind() == io::ErrorKind::NotFound => {
            let message = format!(
                "no node answers at {}, as far as can be told from here: {} does not exist, so no node has \
                 been started with this data folder. Start one with `ringhold node start`, name the folder of the \
                 one that runs with --data-dir, or certificates with --tls",
                addresses.join(", "),
                files.ca.display()
            );
            return Err(Failure::new(exit::UNREACHABLE, message));
        }
        (Err(error), Some(folder)) if error.kind() == io::ErrorKind::NotFound => {
            return Err(Failure::usage(format!("the folder {} holds no ca.pem", folder.display())));
        }
        (Err(error), _) => return Err(not_readable(&files.ca, &error)),
    }
    let identity = Identity::load(files, Role::Client, &RealNetwork)
        .map_err(|error| Failure::new(exit::REFUSED, error.to_string()))?;
    let mut options = Options { addresses, connect_deadline: globals.deadline, ..Options::new("", identity) };
    options.ask_deadline = globals.deadline;
    options.reconnect_limit = Some(globals.deadline);
    options.name = format!("ringhold {} (command line)", env!("CARGO_PKG_VERSION"));
    Ok(options)
}

/// Returns the certificate to present, with its key: an operator's, which allows everything, if this user can read it,
/// or else a client's. Returns `None` if there is none: the node's error then says what to do.
fn own(folder: &Path) -> Option<(PathBuf, PathBuf)> {
    let pairs = ["operator", "client"].map(|name| [".pem", ".key"].map(|end| folder.join(format!("{name}{end}"))));
    let is_readable = |[certificate, key]: &&[PathBuf; 2]| File::open(certificate).is_ok() && File::open(key).is_ok();
    let is_there = |[certificate, _]: &&[PathBuf; 2]| certificate.exists();
    let [certificate, key] = pairs.iter().find(is_readable).or_else(|| pairs.iter().rfind(is_there))?.clone();
    Some((certificate, key))
}

fn not_readable(certificate: &Path, error: &io::Error) -> Failure {
    if error.kind() == io::ErrorKind::NotADirectory {
        return Failure::usage(format!(
            "there is no {}: a part of the path is a file and not a folder",
            certificate.display()
        ));
    }
    let user = rustix::process::geteuid().as_raw();
    let message = format!(
        "user {user} cannot read the certificates needed to talk to the node: {}: {error}. Run the command as the user of the \
         node, or name a folder with certificates of your own with --tls: `ringhold cluster certificate` makes one",
        certificate.display()
    );
    Failure::new(exit::REFUSED, message)
}

/// Returns the address at which this machine can reach the node: localhost if it listens on all addresses.
fn reachable(listen: SocketAddr) -> SocketAddr {
    let ip = match listen.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, listen.port())
}

/// Sends a request, and expects one kind of response.
macro_rules! request {
    ($self:ident, $request:expr, $answer:ident) => {
        match $self
            .within(async |left| $self.client.request($request, left).await)
            .await
            .map_err(|e| $self.failure(e))?
        {
            Response::$answer(answer) => Ok(answer),
            _ => Err(Failure::new(exit::FAILED, "unexpected response from the node: use a client of its release")),
        }
    };
}

impl Connection {
    /// Waits for the node within the command's remaining time.
    async fn within<T>(&self, answer: impl AsyncFnOnce(Duration) -> T) -> T {
        let (left, began) = (self.left.get(), Instant::now());
        let answer = answer(left).await;
        // Other requests may have run at the same time.
        self.left.set(self.left.get().min(left.saturating_sub(began.elapsed())));
        answer
    }

    /// Restarts the command's time.
    pub fn begin_again(&self) {
        self.left.set(self.deadline);
    }

    fn failure(&self, error: Error) -> Failure {
        failure(match error {
            Error::Timeout { doing, .. } => Error::Timeout { doing, waited: self.deadline },
            error => error,
        })
    }

    pub async fn status(&self) -> Result<Status, Failure> {
        request!(self, Request::Status, Status).map(|status| *status)
    }

    pub async fn devices(&self) -> Result<Vec<DeviceStatus>, Failure> {
        request!(self, Request::Devices, Devices)
    }

    /// Returns the names of the device's backends that are retried.
    pub async fn retry(&self, device: &str) -> Result<Vec<String>, Failure> {
        request!(self, Request::Retry { device: device.into() }, Retrying)
    }

    /// Returns the name of the backend that the device moves to.
    pub async fn leave_backend(&self, device: &str) -> Result<String, Failure> {
        request!(self, Request::LeaveBackend { device: device.into() }, LeavingBackend)
    }

    /// Sends a request about the cluster, or one that changes it.
    pub async fn cluster(&self, request: admin::Request) -> Result<admin::Response, Failure> {
        request!(self, Request::Cluster(request), Cluster)
    }

    /// Moves shards to a device, and waits for as long as that takes and the node is connected: the move would continue
    /// without the command.
    pub async fn migrate(&self, shards: Vec<Range<u32>>, to: DeviceNumber) -> Result<admin::Migrated, Failure> {
        let request = Request::Cluster(admin::Request::Migrate { shards, to });
        match self.client.request(request, Duration::MAX).await.map_err(failure)? {
            Response::Cluster(admin::Response::Migrated(migrated)) => Ok(migrated),
            _ => Err(Failure::new(exit::FAILED, "unexpected response from the node: use a client of its release")),
        }
    }

    pub fn client(&self) -> &Client {
        &self.client
    }

    /// How long the command may still wait for the node.
    pub fn limit(&self) -> Duration {
        self.left.get()
    }

    /// Changes how much the node logs. Returns the level before.
    pub async fn log_level(&self, level: &str) -> Result<String, Failure> {
        request!(self, Request::LogLevel { level: level.into() }, LogLevel)
    }

    pub async fn health(&self) -> Result<Health, Failure> {
        request!(self, Request::Health, Health)
    }

    pub async fn actor_types(&self) -> Result<Vec<ActorType>, Failure> {
        request!(self, Request::ActorTypes, ActorTypes)
    }

    pub async fn tenancy(&self) -> Result<Tenancy, Failure> {
        request!(self, Request::Tenancy, Tenancy)
    }

    pub async fn inspect(&self, actor: NamedActor) -> Result<ActorState, Failure> {
        request!(self, about(&self.client, actor, ActorRequest::Inspect), Inspected)
    }

    /// Returns the actors that handle the most messages, on all nodes.
    pub async fn busy(&self, type_id: Option<TypeId>, limit: u32) -> Result<BusyOfTenants, Failure> {
        let busy = Busy { type_id, limit, all_nodes: true };
        if knows(&self.client, &Request::BusyOfTenants(busy)) {
            return request!(self, Request::BusyOfTenants(busy), BusyOfTenants);
        }
        let busy = request!(self, Request::Busy(busy), Busy)?;
        Ok(BusyOfTenants { actors: busy.actors.into_iter().map(|actor| (actor, None)).collect(), silent: busy.silent })
    }

    pub async fn stop_actor(&self, actor: NamedActor, frees: bool) -> Result<StoppedActor, Failure> {
        request!(self, about(&self.client, actor, ActorRequest::StopActor { frees }), StoppedActor)
    }

    /// Returns once the node has the message.
    pub async fn tell(&self, to: ActorId, payload: &[u8]) -> Result<(), Failure> {
        let told = async {
            self.client.tell_raw(to, payload).await?;
            self.client.flush().await
        };
        match self.within(async |left| timeout(left, told).await).await {
            Ok(told) => told.map_err(failure),
            Err(_) => Err(Failure::new(
                exit::DEADLINE,
                format!(
                    "the node did not accept the message within {} ms; it may still do so",
                    self.deadline.as_millis()
                ),
            )),
        }
    }

    /// Asks an actor. Errors call it `name`.
    pub async fn ask(&self, to: ActorId, payload: &[u8], name: &str) -> Result<Vec<u8>, Failure> {
        self.within(async |left| self.client.ask_raw(to, payload, left).await).await.map_err(|error| {
            ask_failure(match error {
                AskError::Deadline { .. } => AskError::Deadline { actor: name.into(), waited: self.deadline },
                error => with_name(error, name.into()),
            })
        })
    }

    pub fn payload_bytes_max(&self) -> u32 {
        self.client.welcome().payload_bytes_max
    }
}

/// Returns a request about an actor. A node of an earlier release needs no name for one of the client's own tenant.
pub fn about(client: &Client, actor: NamedActor, request: ActorRequest) -> Request {
    let by_id = actor.by_id(request);
    let named = Request::OfActor { actor, request };
    match &named {
        Request::OfActor { actor: NamedActor { tenant: None, .. }, .. } if !knows(client, &named) => by_id,
        _ => named,
    }
}

fn knows(client: &Client, request: &Request) -> bool {
    client.welcome().version >= request.since()
}

/// Replaces what an error calls its actor.
pub fn with_name(error: AskError, actor: String) -> AskError {
    match error {
        AskError::NotHandled { reason, text, .. } => AskError::NotHandled { actor, reason, text },
        AskError::Deadline { waited, .. } => AskError::Deadline { actor, waited },
        AskError::ConnectionLost { .. } => AskError::ConnectionLost { actor },
        AskError::Reply { bytes, .. } => AskError::Reply { actor, bytes },
        AskError::NotSent(error) => AskError::NotSent(error),
    }
}

pub fn failure(error: Error) -> Failure {
    let code = match &error {
        Error::Unreachable { .. } if error.is_replaced_cluster() => exit::UNREACHABLE,
        Error::Unreachable { address, detail } => {
            let message = format!(
                "no node answers at {address}: start one with `ringhold node start`, or name another with --address \
                 ({detail})"
            );
            return Failure::new(exit::UNREACHABLE, message);
        }
        Error::NoneAnswers { tried } => {
            let message = format!(
                "no node answers at {}: start one with `ringhold node start`, or name others with --address",
                each(tried)
            );
            return Failure::new(exit::UNREACHABLE, message);
        }
        Error::ConnectionLost { .. } | Error::Stuck { .. } => exit::UNREACHABLE,
        // It starts, stops or has no room: waiting helps.
        Error::Refused { .. } if !error.is_final() => exit::UNREACHABLE,
        Error::CertificateRequired { .. }
        | Error::CertificateRefused { .. }
        | Error::ForeignNode { .. }
        | Error::NotRinghold { .. }
        | Error::Refused { .. } => exit::REFUSED,
        Error::NoAddress
        | Error::Resolve { .. }
        | Error::UnknownType { .. }
        | Error::TooLarge { .. }
        | Error::NotRegistered { .. } => exit::USAGE,
        Error::Failed(failed) => failed.reason().map_or(exit::FAILED, reason_code),
        Error::Timeout { .. } => exit::DEADLINE,
        Error::Setup(_) | Error::Closed | Error::Protocol { .. } => exit::FAILED,
    };
    Failure::new(code, error.to_string())
}

pub fn ask_failure(error: AskError) -> Failure {
    match error {
        AskError::NotSent(error) => failure(error),
        // The actor's device may not be allowed to run anywhere at the moment.
        late @ AskError::Deadline { .. } => Failure::new(
            exit::DEADLINE,
            format!("{late}. `ringhold health` and `ringhold cluster status` show whether something is wrong"),
        ),
        error => Failure::new(error.reason().map_or(exit::FAILED, reason_code), error.to_string()),
    }
}

fn reason_code(reason: Reason) -> u8 {
    match reason {
        Reason::DeadlineExceeded => exit::DEADLINE,
        Reason::ConnectionLost | Reason::Stopping | Reason::Unreachable => exit::UNREACHABLE,
        Reason::UnknownType | Reason::Malformed | Reason::TooLarge | Reason::WrongType => exit::USAGE,
        Reason::FaultDivisionByZero
        | Reason::FaultIndexOutOfBounds
        | Reason::FaultClampBounds
        | Reason::NoReply
        | Reason::Rejected
        | Reason::DroppedOldest
        | Reason::DroppedNewest
        | Reason::StateLost
        | Reason::NoActor
        | Reason::NoDevice
        | Reason::OutOfMemory
        | Reason::Overloaded
        | Reason::Poison
        | Reason::Stopped
        | Reason::OverQuota => exit::ACTOR,
    }
}
