//! `node start`, and the hidden role of a device host.

use std::net::SocketAddr;
use std::os::fd::{BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::registry::Registry;
use ringhold_cluster::control::Dismissed;
use ringhold_wire::network::joined;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tracing::info;

use super::first_types::{FirstTypes, first_types, with_program};
use super::output::{self, Output};
use super::signals::Signals;
use super::types::SourceArgs;
use super::{Globals, config};
use crate::backup::Schedule;
use crate::config::rule::span_ms;
use crate::config::{Config, DeviceKind, Log, Overrides};
use crate::exit::{self, Failure};
use crate::node::deploy::{Deployer, Loaded};
use crate::node::{Environment, Error, Node, OpenStores, preflight, reporter};
use crate::source::BuiltIn;
use crate::source::deployed::SourceLoader;
use ringhold_node::device::cuda::{ALL_GPUS, Place};
use ringhold_node::device::host;
use ringhold_node::device::machine::{Depth, Machine};
use ringhold_node::runtime::logs;
use ringhold_node::telemetry::health::report::Reporter;
use ringhold_node::telemetry::health::systemd::ServiceManager;

/// How a node is started.
pub(super) struct Start {
    pub listen: Option<SocketAddr>,
    pub join: Vec<String>,
    pub token: Option<PathBuf>,
    pub source: SourceArgs,
}

pub(super) fn start(
    globals: &Globals,
    Start { listen, join, token, source }: Start,
    built_in: BuiltIn,
    output: Output,
) -> Result<u8, Failure> {
    let overrides = Overrides { listen, join, ..config::overrides(globals) };
    let file = globals.config.as_deref();
    let log = |config: &Config| {
        logs::start(&Log { level: logs::raised(config.log.level, globals.verbose), ..config.log.clone() });
    };
    let invalid = |error: crate::config::Error| {
        // Scripts must be able to tell an invalid configuration from one that merely does not suit this machine or
        // binary.
        let code = Config::load(file, &overrides).map_or(exit::USAGE, |config| {
            log(&config);
            exit::FAILED
        });
        Failure { code, ..Failure::from(error) }
    };
    let load_settings = |registry: &Registry| preflight::load(file, &overrides, registry).map_err(invalid);
    let (types, settings) = first_types(&built_in, &source, globals, &overrides, load_settings)?;
    let mut settings = match settings {
        Some(settings) => settings,
        None => preflight::load_without_types(file, &overrides).map_err(invalid)?,
    };
    let config = &mut settings;
    log(config);
    if let Some(killed_after) = std::env::var_os(STOP_TIMEOUT) {
        let drain_timeout = drain_timeout(config.node.drain_timeout, &killed_after.to_string_lossy())?;
        if drain_timeout < config.node.drain_timeout {
            info!(
                "the node drains for at most {} ms instead of node.drain_timeout, because it is killed soon after, \
                 according to {STOP_TIMEOUT}",
                drain_timeout.as_millis()
            );
            config.node.drain_timeout = drain_timeout;
        }
    }
    let config = config.clone();
    // The devices use the other half of the cores.
    let cores = std::thread::available_parallelism().map_or(1, |n| n.get());
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads((cores / 2).max(1))
        .enable_all()
        .build()
        .map_err(|error| failed(&format!("the node cannot start its threads: {error}")))?;
    let result = runtime.block_on(async {
        let mut signals = Signals::new()?;
        // Start reporting first, so that a waiting node can be told from a hanging one.
        let mut reporter = reporter(&config);
        let service = reporter.as_mut().ok().map(|reporter| {
            reporter.beat();
            ServiceManager::tell(reporter.reports().clone())
        });
        if let Ok(reporter) = &reporter {
            reporter.reports().waits_for.set("it waits for the drivers of its GPUs");
            let (config, file) = (config.clone(), file.map(Path::to_path_buf));
            let checking = spawn_blocking(move || preflight::check_gpus(&config, file));
            tokio::select! {
                checked = checking => checked.map_err(|error| failed(&error))?.map_err(|error| Failure { code: exit::FAILED, ..Failure::from(error) })?,
                name = signals.next() => {
                    info!("{name} before the GPUs were found: nothing to finish");
                    return Ok(exit::OK);
                }
            }
            reporter.reports().waits_for.set("");
        }
        if let Some(token) = &token {
            // A token is valid only once, so run all other checks first.
            let reporter = reporter.as_ref().map_err(failed)?;
            reporter.reports().waits_for.set("it waits for a node of its cluster to accept its token");
            tokio::select! {
                enrolled = super::cluster::enrol(&config, token) => enrolled?,
                name = signals.next() => {
                    info!("{name} before the node had joined: exiting. If the token is refused next time, create \
                           another");
                    return Ok(exit::OK);
                }
            }
            reporter.reports().waits_for.set("");
        }
        let (registry, opened, is_deployed) = match types {
            FirstTypes::Decided(registry) => (registry, None, false),
            FirstTypes::OfCluster { unless_deployed } => {
                let finding = with_program(&built_in, unless_deployed, &config, &reporter, load_settings);
                let (found, environment) = tokio::select! {
                    found = finding => found?,
                    name = signals.next() => {
                        info!("{name} before the node was up: nothing to finish");
                        return Ok(exit::OK);
                    }
                };
                settings.actors = found.actors;
                if source.file(globals).is_some() {
                    tracing::warn!(
                        "the node ignores `--actors` and `actors.source`, because its cluster runs a deployed revision: \
                         change it with `ringhold deploy`"
                    );
                }
                (found.registry, Some(environment), found.is_deployed)
            }
        };
        let loader = SourceLoader {
            built_in: (!source.ignores_program(globals)).then_some(built_in),
            config_file: globals.config.clone(),
            overrides: overrides.clone(),
            compiled: Arc::default(),
        };
        let loaded = Loaded::new(Arc::new(registry), &settings);
        let deployer = Deployer::new(Box::new(loader), loaded, is_deployed);
        serve(Run { settings, deployer, opened, has_retried: false, signals, service }, reporter, output).await
    });
    // A driver or a disk that does not answer can hold up the start of a node, but must not hold up its end.
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    result
}

/// The environment variable with the time between SIGTERM and SIGKILL. `deploy/Containerfile` sets it for `docker run`.
const STOP_TIMEOUT: &str = "RINGHOLD_STOP_TIMEOUT";

/// Returns how long the node may drain if it is killed after this time: a third of it is reserved for shutting down.
fn drain_timeout(configured: Duration, killed_after: &str) -> Result<Duration, Failure> {
    let bad = || Failure::usage(format!("{STOP_TIMEOUT} is `{killed_after}`: write a length of time, such as 10s"));
    let killed_after = Duration::from_millis(span_ms(killed_after).ok_or_else(bad)?);
    Ok(configured.min(killed_after * 2 / 3))
}

/// How long threads in a system call may hold up the end of the process.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a disk may hold up the end of the process. Everything that was committed is durable before that.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a node may be unable to do its work until others take over its devices.
const UNFIT_AFTER: Duration = Duration::from_secs(5);
/// The longest that it may be so after it has stepped down several times in a row.
const UNFIT_AFTER_MAX: Duration = Duration::from_secs(600);
/// After running for this long, a node no longer counts its earlier step-downs.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(3_600);
/// After how long a node that has stepped down tries to start again.
const START_AGAIN: Duration = Duration::from_secs(3);
/// Why such a node is not ready.
const TAKEN_OVER: &str =
    "other nodes have taken over its devices, and it waits until its disk and its certificate allow it";

/// The inputs for starting and restarting a node.
struct Run {
    settings: Config,
    deployer: Arc<Deployer>,
    /// The environment of the first start, if it was opened to find the program.
    opened: Option<Environment>,
    /// Whether the deployer has asked for another attempt to start.
    has_retried: bool,
    signals: Signals,
    service: Option<ServiceManager>,
}

/// How a node has ended.
enum Ended {
    /// The node was asked to stop.
    Stopped,
    /// The node was unfit, and other nodes have taken over its devices.
    SteppedDown,
    /// The cluster has declared the node dead, and other nodes have taken over its devices.
    DeclaredDead,
    /// The node has stopped for a deploy.
    Switched,
}

async fn serve(mut run: Run, reporter: Result<Reporter, Error>, output: Output) -> Result<u8, Failure> {
    tokio::spawn(super::allocator::trim_when_idle());
    let started = match run.start(reporter).await {
        // The lease of the previous process has run out just now.
        Err(Error::Dismissed(why @ Dismissed::GivenUp)) => {
            tracing::warn!("{why}");
            run.start_again(None, Duration::ZERO, TAKEN_OVER).await?
        }
        // The previous attempt may still hold the port.
        Err(Error::Transport(why)) if run.has_retried => run.start_again(None, START_AGAIN, &why.to_string()).await?,
        started => started.map_err(|error| failed(&error))?,
    };
    let Some(mut node) = started else { return Ok(exit::OK) };
    let address = node.address();
    if output.json {
        let health = node.health_address().map(|address| address.to_string());
        let pid = std::process::id();
        let listening = json!({"listening": address.to_string(), "node": node.id(), "pid": pid, "health": health});
        output::print(&format!("{listening}\n"));
        // A program may be waiting for this line.
        output::written()?;
    }
    // Clients and other nodes know it there.
    run.settings.node.listen = address;
    run.settings.health.listen = node.health_address();
    let mut patience = UNFIT_AFTER;
    loop {
        let (began, stores) = (Instant::now(), node.open_stores());
        let (pause, why) = match run.until_end(node, patience).await {
            Ok(Ended::Switched) => (Duration::ZERO, "it switches to a deployed revision"),
            Ok(Ended::DeclaredDead) => (Duration::ZERO, TAKEN_OVER),
            Ok(Ended::SteppedDown) => {
                let is_forgotten = began.elapsed() >= FORGOTTEN_AFTER;
                patience = if is_forgotten { UNFIT_AFTER } else { UNFIT_AFTER_MAX.min(patience * 4) };
                (START_AGAIN, TAKEN_OVER)
            }
            ended @ (Ok(Ended::Stopped) | Err(_)) => {
                let _ = timeout(CLOSE_TIMEOUT, spawn_blocking(|| stores.close())).await;
                return ended.map(|_| exit::OK);
            }
        };
        match run.start_again(Some(stores), pause, why).await? {
            Some(again) => node = again,
            None => return Ok(exit::OK),
        }
    }
}

impl Run {
    /// Starts the node. Returns `None` if it is asked to stop meanwhile.
    async fn start(&mut self, mut reporter: Result<Reporter, Error>) -> Result<Option<Node>, Error> {
        let node = loop {
            let settings = self.settings.clone();
            let deployer = self.deployer.clone();
            let opened = self.opened.take();
            // Run it in its own task, so that signals are handled while the node starts.
            let mut starting = tokio::spawn(async move {
                // Open the data directory before the port: if another process uses both, the directory gives the better
                // error. A large store takes long to open, and must not block the only thread, which also runs the
                // heartbeat.
                let open = || tokio::task::block_in_place(|| Environment::real(&settings));
                let environment = opened.map_or_else(open, Ok)?;
                let stores = OpenStores::of(&environment.storage);
                let started = deployer.start(&settings, environment, reporter?).await?;
                if started.is_none() {
                    joined(spawn_blocking(|| stores.close())).await;
                }
                Ok::<_, Error>(started)
            });
            let started = tokio::select! {
                started = &mut starting => started.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))?,
                name = self.signals.next() => {
                    info!("{name} before the node was up: nothing to finish");
                    starting.abort();
                    return Ok(None);
                }
            };
            match started {
                Some(node) => break node,
                None => (reporter, self.has_retried) = (self.report_again(""), true),
            }
        };
        info!("node {} listens on {}, process {}", node.id(), node.address(), std::process::id());
        if let Some(address) = node.health_address() {
            info!("health is served at http://{address}: /live, /ready, /serving, /devices");
        }
        Ok(Some(node))
    }

    /// Starts to report the health of the next start, which waits for this reason.
    fn report_again(&mut self, why: &str) -> Result<Reporter, Error> {
        let mut reporter = reporter(&self.settings)?;
        reporter.beat();
        reporter.reports().waits_for.set(why);
        self.service = Some(ServiceManager::tell(reporter.reports().clone()));
        Ok(reporter)
    }

    /// Starts the node once more in this process, as soon as that succeeds. First closes its `stores`, and waits for `pause`. Health
    /// reports `why` meanwhile. Returns `None` if it is asked to stop meanwhile.
    async fn start_again(
        &mut self,
        mut stores: Option<OpenStores>,
        mut pause: Duration,
        why: &str,
    ) -> Result<Option<Node>, Failure> {
        let mut why = why.to_owned();
        loop {
            let reporter = self.report_again(&why);
            let closing = stores.take().map(|stores| spawn_blocking(|| stores.close()));
            let ready = async {
                sleep(std::mem::replace(&mut pause, START_AGAIN)).await;
                if let Some(closing) = closing {
                    joined(closing).await;
                }
            };
            tokio::select! {
                () = ready => {}
                name = self.signals.next() => {
                    info!("{name} before the node was up again: nothing to finish");
                    return Ok(None);
                }
            }
            match self.start(reporter).await {
                Ok(node) => return Ok(node),
                Err(error) if error.is_final() => return Err(failed(&error)),
                Err(error) => {
                    let now = format!("it has stopped its devices, and waits until this is fixed: {error}");
                    if now != why {
                        tracing::warn!("the node cannot start again yet, and retries: {error}");
                        why = now;
                    }
                }
            }
        }
    }

    /// Runs the node until it stops.
    async fn until_end(&mut self, node: Node, patience: Duration) -> Result<Ended, Failure> {
        let service = self.service.as_ref();
        if let Some(service) = service {
            service.serves();
        }
        let _backups = Schedule::start(&node, &self.settings)
            .map_err(|error| failed(&format!("cannot start scheduled backups: {error}")))?;
        let why = tokio::select! {
                   name = self.signals.next() => name,
                   () = node.drain_asked() => "a client's request",
                   why = node.failed() => {
                       let what = "the node exits immediately, and continues from its last checkpoints when it is restarted";
                       return Err(failed(&format!("{why}: {what}")));
                   }
                   why = node.dismissed() => {
                       if why != Dismissed::GivenUp {
                           return Err(failed(&why));
                       }
                       tracing::warn!("{why}");
                       return Ok(Ended::DeclaredDead);
                   }
                   () = node.deploy_begun() => {
                       let mut switching = node.switch();
                       tokio::select! {
                           () = &mut switching => {
        // The threads of a node that starts again in this process use other heaps.
        super::allocator::trim();
        return Ok(Ended::Switched);
        }
                           name = self.signals.next() => {
                               info!("{name}: the node exits after its last checkpoints; another signal stops it immediately");
                           }
                       }
                       return tokio::select! {
                           () = switching => Ok(Ended::Stopped),
                           name = self.signals.next() => Err(failed(&format!("{name} during a deploy: the node exited immediately"))),
                       };
                   }
                   why = node.unfit(patience) => {
                       tracing::error!("{why}. Other nodes take over the devices, and this one starts again as soon as it can");
                       let mut ending = node.step_down(&why);
                       tokio::select! {
                           _ = &mut ending => return Ok(Ended::SteppedDown),
                           name = self.signals.next() => {
                               info!("{name}: the node exits once it has handed over its devices; another signal stops it \
                                      immediately");
                           }
                       }
                       if let Some(service) = service {
                           service.drains(self.settings.node.drain_timeout);
                       }
                       return tokio::select! {
                           _ = ending => Ok(Ended::Stopped),
                           name = self.signals.next() => {
                               Err(failed(&format!("{name} while the node was handing over its devices: it exited immediately")))
                           }
                       };
                   }
               };
        info!("{why}: the node drains; another signal stops it immediately");
        let drain_timeout = self.settings.node.drain_timeout;
        if let Some(service) = service {
            service.drains(drain_timeout);
        }
        let drained = tokio::select! {
            drained = node.drain() => drained,
            name = self.signals.next() => {
                return Err(failed(&format!("{name} while the node was draining: it exited immediately")));
            }
        };
        if !drained.complete {
            let left = match drained.unanswered {
                0 => "actors still had messages to handle, which are lost where no checkpoints are made. `ringhold actor busy` names \
                      actors that keep themselves busy"
                    .into(),
                unanswered => format!("{unanswered} asks are unanswered"),
            };
            return Err(failed(&format!(
                "the node did not drain within {} ms: {left}. `node.drain_timeout` gives it more time",
                drained.took.as_millis()
            )));
        }
        info!("the node drained in {} ms", drained.took.as_millis());
        Ok(Ended::Stopped)
    }
}

pub(super) fn failed(error: &impl ToString) -> Failure {
    Failure::new(exit::FAILED, error.to_string())
}

/// Keeps the process running when it receives SIGTERM, SIGHUP, or the SIGABRT of systemd's watchdog.
fn outlive_service() -> Result<(), Failure> {
    let failed = |error| failed(&format!("cannot ignore signals: {error}"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().map_err(failed)?;
    let _entered = runtime.enter();
    // tokio keeps handling a signal for the life of the process, even after the listener is dropped. `abort` still
    // terminates it.
    for kind in
        [SignalKind::terminate(), SignalKind::hangup(), SignalKind::from_raw(rustix::process::Signal::ABORT.as_raw())]
    {
        signal(kind).map(drop).map_err(failed)?;
    }
    Ok(())
}

/// Serves a device for the node that started this process with these descriptors.
///
/// The node drains before it stops this process, and the process exits automatically if the node dies. A signal to all
/// processes of a service therefore does no harm, and no kernel is left running on a GPU under a dying process.
pub fn device_host(arguments: impl Iterator<Item = String>, types: BuiltIn) -> Result<u8, Failure> {
    logs::start(&Log { format: logs::format_of_node(), ..Log::default() });
    outlive_service()?;
    let mut arguments = arguments.peekable();
    let mut given = || {
        let compiled = match arguments.next_if_eq(host::COMPILED_SOURCE) {
            Some(_) => Some(inherited(arguments.next()?.parse().ok()?)?),
            None => None,
        };
        let kind = arguments.next()?;
        let (_, kind) = DeviceKind::ALL.into_iter().find(|(word, _)| *word == kind)?;
        let mut number = || arguments.next()?.parse::<u64>().ok();
        let (gpu, sharers, memory_bytes) = (number()? as u32, number()? as u32, number()?);
        let place = Place { gpu, sharers, memory_bytes: (memory_bytes > 0).then_some(memory_bytes) };
        let kernels = PathBuf::from(arguments.next()?);
        let fds: Option<Vec<OwnedFd>> = arguments.by_ref().map(|text| inherited(text.parse().ok()?)).collect();
        Some((compiled, kind, place, kernels, fds?))
    };
    let by_hand = || Failure::usage(format!("`{}` is started by a node, not by hand", host::ROLE));
    let (compiled, kind, place, kernels, fds) = given().ok_or_else(by_hand)?;
    host::serve(kind, place, &kernels, fds, types.with_compiled(compiled)?)
        .map_err(|failed| Failure::new(failed.ending.code(), failed.message))?;
    Ok(exit::OK)
}

/// A descriptor that the node left open for this process.
fn inherited(fd: RawFd) -> Option<OwnedFd> {
    if fd <= 2 {
        return None;
    }
    // SAFETY: the descriptor is only borrowed for the check; one that is not open gives an error.
    rustix::io::fcntl_getfd(unsafe { BorrowedFd::borrow_raw(fd) }).ok()?;
    // SAFETY: it is open, and nothing in this process has opened any yet: the node passed it on, and names it once.
    Some(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Reports this machine's GPUs to the node that started this process.
pub fn gpu_probe(measured: Vec<String>) -> u8 {
    let machine = Machine::inspect(|number| {
        if measured.iter().any(|gpu| gpu == ALL_GPUS) {
            Depth::Try
        } else if measured.contains(&number.to_string()) {
            Depth::Measure
        } else {
            Depth::Describe
        }
    });
    let machine = serde_json::to_string(&machine).expect("a machine is maps with text for keys");
    output::print(&machine);
    exit::OK
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_killed_soon_drains_for_less() {
        let drains = |killed_after| drain_timeout(Duration::from_secs(30), killed_after).map(|limit| limit.as_millis());
        assert_eq!(drains("9s").unwrap(), 6_000);
        assert_eq!(drains("60s").unwrap(), 30_000, "as configured");
        assert!(
            drains("soon").unwrap_err().message.contains("RINGHOLD_STOP_TIMEOUT is `soon`: write a length of time")
        );
    }
}
