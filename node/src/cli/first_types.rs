//! Finds the actor types with which `node start` begins: those of a file, of the data directory's program, or of a deploy that the node
//! has missed.

use ringhold_actor::registry::Registry;
use ringhold_storage::folder::DataFolder;
use ringhold_wire::network::joined;
use ringhold_wire::wire::program::RevisionSource;
use tokio::task::spawn_blocking;
use tracing::info;

use super::node::failed;
use super::types::{SourceArgs, last_known, last_program};
use super::{Globals, config};
use crate::config::{Actors, Config, Overrides};
use crate::exit::Failure;
use crate::node::{Environment, Error, find_deployed, find_program};
use crate::source::BuiltIn;
use ringhold_node::telemetry::health::report::Reporter;

/// The types of a node, as far as they are known before it opens its data directory.
pub(super) enum FirstTypes {
    Decided(Registry),
    /// The cluster's program applies. With a failure, that is so only if a revision is deployed.
    OfCluster {
        unless_deployed: Option<Failure>,
    },
}

/// The types of a revision, or of the binary, with their checked configuration.
pub(super) struct Found {
    pub registry: Registry,
    pub actors: Actors,
    pub is_deployed: bool,
}

/// Also returns the settings if the types are decided. A deployed revision takes precedence over a file, which service units and pods
/// may still name.
pub(super) fn first_types(
    built_in: &BuiltIn,
    source: &SourceArgs,
    globals: &Globals,
    overrides: &Overrides,
    load_settings: impl Fn(&Registry) -> Result<Config, Failure>,
) -> Result<(FirstTypes, Option<Config>), Failure> {
    let decide = |registry| load_settings(&registry).map(|settings| (FirstTypes::Decided(registry), Some(settings)));
    let of_cluster = |unless_deployed| Ok((FirstTypes::OfCluster { unless_deployed }, None));
    let config = config::values(globals).ok();
    let joins = !overrides.join.is_empty() || config.as_ref().is_some_and(|config| !config.node.join.is_empty());
    let Some(file) = source.file(globals) else {
        let founds = !joins && config.is_none_or(|config| !DataFolder::exists(&config.node.data_dir));
        return if founds || source.ignores_program(globals) {
            decide(built_in.registry.clone())
        } else {
            of_cluster(None)
        };
    };
    if last_program(config::values(globals)).is_some_and(|source| source.is_deployed) {
        return of_cluster(None);
    }
    let failure = match built_in.clone().with_file(&file) {
        Err(failure) if file.exists() => return Err(failure),
        registry => match registry.and_then(decide) {
            Ok(decided) => return Ok(decided),
            Err(failure) => failure,
        },
    };
    // A deploy may have made the file obsolete, or added types that the configuration names.
    let member = config.and_then(|config| last_known(&config.node.data_dir));
    if joins || member.is_some_and(|member| member.known.state.nodes.len() > 1) {
        of_cluster(Some(failure))
    } else {
        Err(failure)
    }
}

/// Opens the data directory, and adds the revision of the cluster's program that the node is to run, if any.
pub(super) async fn with_program(
    built_in: &BuiltIn,
    unless_deployed: Option<Failure>,
    config: &Config,
    reporter: &Result<Reporter, Error>,
    load_settings: impl Fn(&Registry) -> Result<Config, Failure>,
) -> Result<(Found, Environment), Failure> {
    let to_open = config.clone();
    let environment = match joined(spawn_blocking(move || Environment::real(&to_open))).await {
        Ok(environment) => environment,
        Err(error) => return Err(unless_deployed.unwrap_or_else(|| failed(&error))),
    };
    let waits_for = &reporter.as_ref().map_err(failed)?.reports().waits_for;
    let known = match unless_deployed {
        Some(failure) => Err(failure),
        None => {
            let source = find_program(config, &environment, waits_for).await.map_err(|error| failed(&error))?;
            load(built_in, source, &load_settings).await
        }
    };
    let found = match known {
        Ok(found) => found,
        Err(failure) => {
            let deployed = find_deployed(config, &environment, waits_for).await.ok_or(failure)?;
            load(built_in, Some(deployed), &load_settings).await?
        }
    };
    Ok((found, environment))
}

async fn load(
    built_in: &BuiltIn,
    source: Option<RevisionSource>,
    load_settings: impl Fn(&Registry) -> Result<Config, Failure>,
) -> Result<Found, Failure> {
    let number = source.as_ref().map(|source| source.revision.number);
    let is_deployed = source.as_ref().is_some_and(|source| source.is_deployed);
    let built_in = built_in.clone();
    let registry = joined(spawn_blocking(|| built_in.with_revision(source))).await?;
    let actors = load_settings(&registry)?.actors;
    match (number, registry.source_text()) {
        (Some(number), Some(_)) => info!("the node runs revision {number} of its cluster's program"),
        (Some(number), None) => {
            info!("the node runs its binary's types instead of revision {number} of its cluster's program")
        }
        (None, _) => {}
    }
    Ok(Found { is_deployed: is_deployed && registry.source_text().is_some(), registry, actors })
}
