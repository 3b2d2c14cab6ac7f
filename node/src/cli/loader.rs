//! Loads a deployed source file into a running node.

use std::path::PathBuf;
use std::sync::Arc;

use ringhold_kernels::registry::SourceText;
use ringhold_wire::network::{BoxFuture, joined};
use ringhold_wire::wire::{Code, Failed};
use tokio::task::spawn_blocking;

use super::types::BuiltIn;
use crate::config::Overrides;
use crate::node::deploy::{Loaded, Loader};
use crate::node::preflight;

/// Compiles a text beside the binary's types, and reads the section `actors` of the configuration file again.
#[derive(Clone)]
pub(super) struct SourceLoader {
    /// `None` if the node ignores its cluster's program.
    pub built_in: Option<BuiltIn>,
    pub config_file: Option<PathBuf>,
    pub overrides: Overrides,
}

impl SourceLoader {
    fn load_now(self, source: SourceText) -> Result<Loaded, Failed> {
        let Some(built_in) = self.built_in else {
            let text = "it runs only its binary's types. Start it without `--no-program` and `actors.program = \"off\"`, or run \
                        `ringhold cluster settings deploy=off`";
            return Err(Failed::new(Code::Conflict, text));
        };
        let registry = built_in.with_text(source);
        let registry =
            registry.map_err(|failure| Failed::new(failure.cause.unwrap_or(Code::Internal), failure.message))?;
        let settings = preflight::load_settings(self.config_file.as_deref(), &self.overrides, &registry);
        let settings = settings.map_err(|why| Failed::new(Code::Conflict, why.to_string()))?;
        Ok(Loaded { registry: Arc::new(registry), actors: settings.into_config().actors })
    }
}

impl Loader for SourceLoader {
    fn load(&self, source: SourceText) -> BoxFuture<'_, Result<Loaded, Failed>> {
        let loader = self.clone();
        Box::pin(joined(spawn_blocking(|| loader.load_now(source))))
    }
}
