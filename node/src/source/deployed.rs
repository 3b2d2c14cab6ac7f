//! Loads a deployed source file into a running node.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use ringhold_actor::registry::{Registry, SourceText};
use ringhold_wire::network::{BoxFuture, joined};
use ringhold_wire::wire::{Code, Failed};
use tokio::task::spawn_blocking;

use super::{BuiltIn, LEAVE_DEPLOYED};
use crate::config::Overrides;
use crate::exit::Failure;
use crate::node::deploy::{Loaded, Loader};
use crate::node::preflight;

/// How many compiled texts are kept for reuse.
const KEPT_MAX: usize = 2;

/// Compiles a text beside the binary's types, and reads the configuration file again.
#[derive(Clone)]
pub struct SourceLoader {
    /// `None` if the node ignores its cluster's program.
    pub built_in: Option<BuiltIn>,
    pub config_file: Option<PathBuf>,
    pub overrides: Overrides,
    /// The last results, the oldest first. Machine code is never freed, so a retry or a rollback reuses it.
    pub compiled: Arc<Mutex<Vec<Arc<Registry>>>>,
}

impl SourceLoader {
    fn load_now(self, source: SourceText) -> Result<Loaded, Failed> {
        let Some(built_in) = self.built_in else {
            let text =
                format!("it ignores its cluster's program (`--no-program` or `actors.program`). {LEAVE_DEPLOYED}");
            return Err(Failed::new(Code::Conflict, text));
        };
        let mut compiled = self.compiled.lock();
        let has_source = |registry: &Arc<Registry>| registry.source_text() == Some(&source);
        let registry = match compiled.iter().position(has_source) {
            Some(index) => compiled.remove(index),
            None => Arc::new(built_in.with_text(source).map_err(failed)?),
        };
        if compiled.len() == KEPT_MAX {
            compiled.remove(0);
        }
        compiled.push(registry.clone());
        let settings = preflight::load(self.config_file.as_deref(), &self.overrides, &registry);
        let settings = settings.map_err(|why| Failed::new(Code::Conflict, why.to_string()))?;
        Ok(Loaded::new(registry, &settings))
    }
}

fn failed(failure: Failure) -> Failed {
    Failed::new(failure.cause.unwrap_or(Code::Internal), failure.message)
}

impl Loader for SourceLoader {
    fn load(&self, source: SourceText) -> BoxFuture<'_, Result<Loaded, Failed>> {
        let loader = self.clone();
        Box::pin(joined(spawn_blocking(|| loader.load_now(source))))
    }
}
