//! Switches a node to a deployed revision, by restarting it inside its process. `docs/internals/protocols.md` describes the protocol.
//!
//! | topic | file |
//! |---|---|
//! | the state that outlives a start, and the choice of the next start | `mod.rs` |
//! | the phases of a node, and the events that change them | `phase.rs` |
//! | compiling and checking a revision while the old one serves | `prepare.rs` |
//! | finding the actors whose values a revision cannot convert | `misfits.rs` |
//! | stopping together with the other nodes | `switch.rs` |
//! | staying in the cluster without devices | `standby.rs` |

mod growth;
mod misfits;
mod phase;
mod prepare;
mod standby;
mod switch;

use std::sync::Arc;

use parking_lot::Mutex;
use ringhold_actor::registry::{Registry, SourceText};
use ringhold_cluster::state::{Refused, apply_source, sha256_of, source_id};
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::Failed;
use tokio::time::Instant;

use super::{Environment, Error, Node};
use crate::config::{self, Config};
use crate::device::host::Planned;
use crate::membership;
use crate::membership::protocol::NotJoined;
use crate::telemetry::health::report::Reporter;
use phase::{Event, Phase, StartFailure};
pub(super) use prepare::Preparer;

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
}

impl Loaded {
    pub fn new(registry: Arc<Registry>, config: &Config) -> Loaded {
        Loaded { registry, actors: config.actors.clone() }
    }

    /// Returns a node's configuration for these types.
    fn configure(&self, config: &Config) -> Config {
        Config { actors: self.actors.clone(), ..config.clone() }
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
    phase: Phase,
    has_been_up: bool,
    /// Whether the last switch ran out of time before all messages were safe.
    is_stop_incomplete: bool,
}

impl Deployer {
    /// `is_deployed` tells whether the types of the first start are those of a deployed revision.
    pub fn new(loader: Box<dyn Loader>, loaded: Loaded, is_deployed: bool) -> Arc<Deployer> {
        let memory =
            Memory { loaded, is_deployed, phase: Phase::default(), has_been_up: false, is_stop_incomplete: false };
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
            self.step(Event::Begins);
            if matches!(self.memory.lock().phase, Phase::StandingBy(_)) {
                standby::stand_by(self, config, environment, &reporter).await?;
                self.step(Event::StandbyEnds);
                return Ok(None);
            }
            let Some(loaded) = self.load_wanted().await? else { return Ok(None) };
            let id = loaded.id();
            let config = loaded.configure(config);
            match Node::start_for(Some(self.clone()), &config, loaded.registry, environment, reporter).await {
                Ok(node) => {
                    if node.cluster.state().switch_step(node.cluster.number()).is_none() {
                        self.step(Event::ComesUp);
                    }
                    Ok(Some(node))
                }
                Err(error) => self.handle_error(error, id).map(|()| None),
            }
        })
    }

    /// Returns the types for the next start, or `None` if the node is to stand by instead.
    async fn load_wanted(&self) -> Result<Option<Loaded>, Error> {
        let wanted = self.memory.lock().phase.next_start().and_then(|next| next.wanted.clone());
        if let Some(wanted) = wanted {
            let number = wanted.revision.number;
            let source = SourceText::from(*wanted);
            let id = id_of(&source);
            match self.load(source, true).await {
                Ok(loaded) => {
                    self.step(Event::Wants(None));
                    let mut memory = self.memory.lock();
                    memory.loaded = loaded;
                    memory.is_deployed = true;
                }
                Err(failed) if self.memory.lock().has_been_up => {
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
                self.step(Event::Wants(Some(source)));
            }
            Error::Cluster(Refusal(Refused::Switching)) => self.step(Event::OthersSwitch),
            Error::Checkpoints(_) | Error::Device(_) | Error::GivenUp(..) | Error::NotUp(_) if self.runs_deployed() => {
                self.record_failure(id, error.to_string());
            }
            error => return Err(error),
        }
        Ok(())
    }

    fn step(&self, event: Event) {
        let mut memory = self.memory.lock();
        memory.has_been_up |= matches!(event, Event::ComesUp);
        memory.phase = std::mem::take(&mut memory.phase).step(event, Instant::now());
    }

    fn record_failure(&self, id: String, why: String) {
        self.step(Event::Fails { id, why });
        let StartFailure { why, retry_after, .. } = self.memory.lock().phase.failure().expect("it was just recorded");
        tracing::error!(
            "cannot start the deployed revision: {why}. The node tries again in {} s. `ringhold deploy --rollback` returns to the \
             previous revision",
            retry_after.as_secs()
        );
    }

    pub(super) fn runs_deployed(&self) -> bool {
        self.memory.lock().is_deployed
    }

    pub(super) fn take_planned(&self) -> Option<Vec<Planned>> {
        self.memory.lock().phase.next_start()?.planned.take()
    }
}
