//! Switches a node to a deployed revision, by restarting it inside its process. `docs/internals/protocols.md` describes the protocol.
//!
//! | topic | file |
//! |---|---|
//! | the state that outlives a start, and the choice of the next start | `mod.rs` |
//! | compiling and checking a revision while the old one serves | `prepare.rs` |
//! | stopping together with the other nodes | `switch.rs` |
//! | staying in the cluster without devices | `standby.rs` |

mod prepare;
mod standby;
mod switch;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::state::{Refused, apply_source, sha256_of, source_id};
use ringhold_kernels::registry::{Registry, SourceText};
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::Failed;
use ringhold_wire::wire::program::RevisionSource;
use tokio::time::Instant;

use super::{Environment, Error, Node};
use crate::config::{self, Config};
use crate::device::host::Planned;
use crate::membership;
use crate::membership::protocol::NotJoined;
use crate::telemetry::health::report::Reporter;
pub(super) use prepare::Preparer;

/// How long a node stands by before it retries its start. The time doubles with each failure.
const RETRY_AFTER_MIN: Duration = Duration::from_secs(5);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(160);

/// Compiles source files. This crate has no compiler.
pub trait Loader: Send + Sync {
    /// Compiles a text, and checks the node's configuration against its types. The registry must have that text, whose lineage
    /// is empty.
    fn load(&self, source: SourceText) -> BoxFuture<'_, Result<Loaded, Failed>>;
}

/// The actor types of a node, and the part of its configuration that depends on them.
#[derive(Clone)]
pub struct Loaded {
    pub registry: Arc<Registry>,
    pub actors: config::Actors,
    pub slot_bytes: u32,
}

impl Loaded {
    pub fn new(registry: Arc<Registry>, config: &Config) -> Loaded {
        Loaded { registry, actors: config.actors.clone(), slot_bytes: config.queues.slot_bytes }
    }

    /// Returns a node's configuration for these types.
    fn configure(&self, config: &Config) -> Config {
        let mut config = Config { actors: self.actors.clone(), ..config.clone() };
        config.queues.slot_bytes = self.slot_bytes;
        config
    }

    /// Returns the [`source_id`] of the types, which is empty without a source file.
    fn id(&self) -> String {
        self.registry.source_text().map(id_of).unwrap_or_default()
    }
}

pub(super) fn id_of(source: &SourceText) -> String {
    source_id(&sha256_of(&source.text), &source.lineage)
}

/// Starts a node again and again in one process, each time with the revision that its cluster has deployed.
pub struct Deployer {
    loader: Box<dyn Loader>,
    /// The last text that was loaded, without its lineage. It is locked while another is loaded.
    prepared: tokio::sync::Mutex<Option<Loaded>>,
    memory: Mutex<Memory>,
}

/// The state that outlives a start of the node.
struct Memory {
    loaded: Loaded,
    /// Whether `loaded` is a deployed revision.
    is_deployed: bool,
    /// The deployed revision, if it has yet to be loaded.
    wanted: Option<RevisionSource>,
    /// The devices of the start before a switch. Planning them again would take long, and could give the GPUs other memory budgets
    /// than their kernels were compiled for.
    planned: Option<Vec<Planned>>,
    /// Whether the node stands by before its next start.
    stands_by: bool,
    failure: Option<StartFailure>,
    has_started: bool,
    is_up: bool,
    /// Whether the last switch ran out of time before all messages were safe.
    is_stop_incomplete: bool,
    /// When the node stopped serving clients for a switch, and how long that lasted the last time.
    paused_at: Option<Instant>,
    pause: Option<Duration>,
}

/// Why a deployed revision does not start.
#[derive(Clone)]
struct StartFailure {
    id: String,
    why: String,
    retry_after: Duration,
}

impl Deployer {
    /// `is_deployed` tells whether the types of the first start are those of a deployed revision.
    pub fn new(loader: Box<dyn Loader>, loaded: Loaded, is_deployed: bool) -> Arc<Deployer> {
        let memory = Memory {
            loaded,
            is_deployed,
            wanted: None,
            planned: None,
            stands_by: false,
            failure: None,
            has_started: false,
            is_up: false,
            is_stop_incomplete: false,
            paused_at: None,
            pause: None,
        };
        Arc::new(Deployer { loader, prepared: Default::default(), memory: Mutex::new(memory) })
    }

    /// Tries to start the node. After `None`, call it again with a new environment: the node has learned of another revision, or has
    /// stood by because it cannot start the deployed one.
    ///
    /// # Errors
    /// If the node cannot start for a reason that no deploy can remove.
    pub fn start<'a>(
        self: &'a Arc<Deployer>,
        config: &'a Config,
        environment: Environment,
        reporter: Reporter,
    ) -> BoxFuture<'a, Result<Option<Node>, Error>> {
        Box::pin(async move {
            self.memory.lock().is_up = false;
            if std::mem::take(&mut self.memory.lock().stands_by) {
                standby::stand_by(self, config, environment, &reporter).await?;
                return Ok(None);
            }
            let Some(loaded) = self.load_wanted().await? else { return Ok(None) };
            let id = loaded.id();
            let config = loaded.configure(config);
            match Node::start_for(Some(self.clone()), &config, loaded.registry, environment, reporter).await {
                Ok(node) => {
                    if node.cluster.state().switch_step(node.cluster.number()).is_none() {
                        self.record_start();
                    }
                    Ok(Some(node))
                }
                Err(error) => self.handle_error(error, id).map(|()| None),
            }
        })
    }

    /// Returns the types for the next start, or `None` if the node is to stand by instead.
    async fn load_wanted(&self) -> Result<Option<Loaded>, Error> {
        let wanted = self.memory.lock().wanted.clone();
        if let Some(wanted) = wanted {
            let number = wanted.revision.number;
            let source = SourceText::from(wanted);
            let id = id_of(&source);
            match self.load(source, true).await {
                Ok(loaded) => {
                    let mut memory = self.memory.lock();
                    (memory.loaded, memory.is_deployed, memory.wanted) = (loaded, true, None);
                }
                Err(failed) if self.memory.lock().has_started => {
                    self.record_failure(id, failed.text);
                    return Ok(None);
                }
                Err(failed) => {
                    return Err(Error::Failed(format!("cannot load the deployed revision {number}: {}", failed.text)));
                }
            }
        }
        Ok(Some(self.memory.lock().loaded.clone()))
    }

    /// Loads a text. With `may_reuse`, an earlier result for this text is returned, although the configuration may have changed since.
    async fn load(&self, source: SourceText, may_reuse: bool) -> Result<Loaded, Failed> {
        let mut prepared = self.prepared.lock().await;
        let bare = SourceText { lineage: Vec::new(), ..source.clone() };
        let reused = prepared.as_ref().filter(|loaded| may_reuse && loaded.registry.source_text() == Some(&bare));
        let loaded = match reused {
            Some(loaded) => loaded.clone(),
            None => prepared.insert(self.loader.load(bare).await?).clone(),
        };
        let mut registry = Registry::clone(&loaded.registry);
        apply_source(&mut registry, source)?;
        Ok(Loaded { registry: Arc::new(registry), ..loaded })
    }

    /// Prepares the next attempt after a failed start of the source with this id, or returns the error.
    fn handle_error(&self, error: Error, id: String) -> Result<(), Error> {
        use membership::Error::{NotJoined as NotAdmitted, Refused as Refusal};
        match error {
            Error::Cluster(
                Refusal(Refused::NotDeployed(source))
                | NotAdmitted { why: NotJoined::Refused(Refused::NotDeployed(source)), .. },
            ) => {
                let number = source.revision.number;
                tracing::warn!(
                    "the node restarts with the deployed revision {number}, which replaces its own actor types"
                );
                self.memory.lock().wanted = Some(*source);
            }
            Error::Cluster(Refusal(Refused::Switching)) => self.memory.lock().stands_by = true,
            Error::Checkpoints(_) | Error::Device(_) | Error::GivenUp(..) | Error::NotUp(_) if self.runs_deployed() => {
                self.record_failure(id, error.to_string());
            }
            error => return Err(error),
        }
        Ok(())
    }

    fn record_start(&self) {
        let mut memory = self.memory.lock();
        (memory.has_started, memory.is_up, memory.failure) = (true, true, None);
        memory.pause = memory.paused_at.take().map(|since| since.elapsed());
    }

    fn record_failure(&self, id: String, why: String) {
        let mut memory = self.memory.lock();
        let before = memory.failure.as_ref().filter(|failure| failure.id == id);
        let retry_after = before.map_or(RETRY_AFTER_MIN, |failure| RETRY_AFTER_MAX.min(failure.retry_after * 2));
        tracing::error!(
            "cannot start the deployed revision: {why}. The node tries again in {} s. `ringhold deploy --rollback` returns to the \
             previous revision",
            retry_after.as_secs()
        );
        memory.failure = Some(StartFailure { id, why, retry_after });
        memory.stands_by = true;
    }

    pub(super) fn runs_deployed(&self) -> bool {
        self.memory.lock().is_deployed
    }

    pub(super) fn take_planned(&self) -> Option<Vec<Planned>> {
        self.memory.lock().planned.take()
    }
}
