//! A command's connection to a node.

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;

use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{Files, Identity, Role};
use ringhold_wire::wire::TypeLayout;
use tokio::runtime::Runtime;
use tokio::time::{Instant, timeout};

use super::{Globals, config};
use crate::client::admin::{ActorType, Admin};
use crate::client::dynamic::find_type;
use crate::client::{Client, Code, Error, Options, in_trace};
use crate::config::{Format, Log};
use crate::exit::{self, Failure};
use ringhold_node::runtime::logs;

/// The environment variable in which a calling program names the trace that the command belongs to.
const TRACEPARENT: &str = "TRACEPARENT";
pub const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Connects, does the work, and disconnects. Connecting and all requests share the time of `--deadline`, which does not run while
/// the command waits for anything else, such as a confirmation.
pub fn run<T>(globals: &Globals, work: impl AsyncFnOnce(&Admin) -> Result<T, Failure>) -> Result<T, Failure> {
    run_with(globals, |_| (), work)
}

/// Like [`run`], with adjusted options.
pub fn run_with<T>(
    globals: &Globals,
    adjust: impl FnOnce(&mut Options),
    work: impl AsyncFnOnce(&Admin) -> Result<T, Failure>,
) -> Result<T, Failure> {
    run_or(globals, adjust, work, |error| Err(error.into()))
}

/// Like [`run_with`], for a command that sends messages to the actors of one type. `work` also gets the node's types.
///
/// The client connects again, and names the layout that it has learned. Otherwise the nodes could not convert its messages after a deploy.
pub fn run_sender<T>(
    globals: &Globals,
    type_name: &str,
    adjust: impl FnOnce(&mut Options),
    work: impl AsyncFnOnce(&Admin, &[ActorType]) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut sender = options(globals)?;
    adjust(&mut sender);
    let scout = Options { admin: true, ..sender.clone() };
    let send = async |scout: &Admin| {
        let types = scout.actor_types().await?;
        let found = find_type(&types, type_name)?;
        sender.types.push(TypeLayout { name: found.schema.name.clone(), layout_hash: found.layout_hash });
        let _ = timeout(CLOSE_TIMEOUT, scout.client().clone().close()).await;
        let (budget, began) = (scout.time_left(), Instant::now());
        let client = Client::connect(sender).await?;
        let result = work(&client.admin().with_budget(budget.saturating_sub(began.elapsed())), &types).await;
        let _ = timeout(CLOSE_TIMEOUT, client.close()).await;
        result
    };
    run_with(globals, |options| *options = scout, send)
}

/// Like [`run_with`], for commands that treat a failure to connect as an answer.
pub fn run_or<T>(
    globals: &Globals,
    adjust: impl FnOnce(&mut Options),
    work: impl AsyncFnOnce(&Admin) -> Result<T, Failure>,
    not_connected: impl FnOnce(Error) -> Result<T, Failure>,
) -> Result<T, Failure> {
    start_logs(globals);
    let mut options = Options { admin: true, ..options(globals)? };
    adjust(&mut options);
    let (runtime, began) = (runtime()?, Instant::now());
    let client = match runtime.block_on(Client::connect(options)) {
        Ok(client) => client,
        Err(error) => return not_connected(error),
    };
    let admin = client.admin().with_budget(globals.deadline.saturating_sub(began.elapsed()));
    // Boxed, so that the runtime's code is compiled once and not for each command.
    let working: Pin<Box<dyn Future<Output = _> + '_>> = Box::pin(work(&admin));
    let result = match std::env::var(TRACEPARENT).ok().filter(|parent| !parent.is_empty()) {
        Some(parent) => match in_trace(&parent, working) {
            Ok(working) => runtime.block_on(working),
            Err(bad) => Err(Failure::usage(format!("invalid environment variable {TRACEPARENT}: {bad}"))),
        },
        None => runtime.block_on(working),
    };
    // Closing spares the node a timeout. A failure no longer matters to the command.
    let _ = runtime.block_on(async { timeout(CLOSE_TIMEOUT, client.close()).await });
    result
}

pub fn start_logs(globals: &Globals) {
    logs::start(&Log { level: logs::level_of_client(globals.verbose), format: Format::Text });
}

/// Adjusts the options for sending messages to the actors of this tenant, or of the user's own.
pub fn as_sender(options: &mut Options, tenant: Option<&str>) {
    // A node that is full or sheds load refuses messages, so connect as an ordinary client.
    options.admin = false;
    if let Some(tenant) = tenant {
        options.act_for(tenant);
    }
}

/// Creates the single-threaded runtime of a command.
pub fn runtime() -> Result<Runtime, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Failure::new(exit::FAILED, format!("cannot start: {error}")))
}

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
            let what = "the node uses external certificates (`[tls]` in its configuration)";
            return Err(Failure::usage(format!(
                "{what}: name a directory with a client's or an operator's certificate with --tls"
            )));
        }
        (Err(error), None) if error.kind() == io::ErrorKind::NotFound => {
            let message = format!(
                "no node answers at {}, as far as is known: {} does not exist, so no node has been started with this \
                 data directory. Start one with `ringhold node start`, or name a running node's directory with \
                 --data-dir, or certificates with --tls",
                addresses.join(", "),
                files.ca.display()
            );
            return Err(Failure::coded(Code::NoConnection, message));
        }
        (Err(error), Some(folder)) if error.kind() == io::ErrorKind::NotFound => {
            return Err(Failure::usage(format!("the directory {} contains no ca.pem", folder.display())));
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

/// Returns the certificate and key to present: the operator's if this user can read them, and otherwise the client's.
/// Without either, the node's refusal explains the remedy.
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
            "cannot open {}: a part of the path is a file and not a directory",
            certificate.display()
        ));
    }
    let user = rustix::process::geteuid().as_raw();
    let message = format!(
        "user {user} cannot read the certificates needed to talk to the node: {}: {error}. Run the command as the \
         node's user, or name a directory with your own certificate with --tls: `ringhold cluster certificate` \
         creates one",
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
