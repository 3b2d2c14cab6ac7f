//! The actor types that a command works with: those of the binary, and those of a source file or of the cluster's program.

use std::path::{Path, PathBuf};

use clap::Args;
use ringhold_actor::registry::Registry;
use ringhold_cluster::state::State;
use ringhold_storage::folder::DataFolder;
use ringhold_wire::wire::program::RevisionSource;

use super::{Globals, storage};
use crate::config::{Config, Source};
use crate::exit::Failure;
use crate::source::{BuiltIn, compile_file, compile_revision};
use crate::values::path;
use ringhold_node::membership::{LastView, StoppedMember};

#[derive(Args, Clone, Debug, Default)]
pub(super) struct SourceArgs {
    /// A Rust file with the node's actor types [default: `actors.source` of the configuration, or else the cluster's program]
    #[arg(long, value_name = "FILE", value_parser = path())]
    pub actors: Option<PathBuf>,

    /// Use only the actor types of this binary, and neither `actors.source` nor the cluster's program
    #[arg(long, conflicts_with = "actors")]
    pub no_program: bool,
}

/// The actor types of a command, as far as its options and its configuration decide them.
pub(super) enum Types {
    Decided(Registry),
    /// No file is named, so the cluster's program applies if there is one.
    OfCluster(BuiltIn),
    /// This file applies, unless a revision is deployed.
    OfFile(BuiltIn, PathBuf),
}

impl Types {
    /// Returns the types. `find` is called if the cluster's program applies.
    pub fn or_program(self, find: impl FnOnce() -> Option<RevisionSource>) -> Result<Registry, Failure> {
        match self {
            Types::Decided(registry) => Ok(registry),
            Types::OfCluster(built_in) => built_in.with_revision(find()),
            Types::OfFile(built_in, file) => match find().filter(|source| source.is_deployed) {
                None => built_in.with_file(&file),
                deployed => built_in.with_revision(deployed),
            },
        }
    }

    /// Returns the types for a cluster that continues from this state.
    pub fn or_program_of(self, state: &State) -> Result<Registry, Failure> {
        self.or_program(|| state.current_source())
    }
}

/// Returns the last knowledge of the node with this data directory. The node may be running.
pub(super) fn last_known(data_dir: &Path) -> Option<StoppedMember> {
    let viewed = LastView::at(data_dir).map(LastView::into_member);
    // A restored node stores its first view when it starts.
    viewed.or_else(|| storage::member(&DataFolder::inspect(data_dir).ok()?).ok()?.ok()?)
}

/// Returns the revision that the node with this configuration would start without a file.
pub(super) fn last_program(config: Result<Config, Failure>) -> Option<RevisionSource> {
    let member = last_known(&config.ok()?.node.data_dir)?;
    member.known.state.source_to_start(member.number)
}

/// The origin of the types that are not compiled into the binary.
enum Origin {
    File(PathBuf),
    Cluster,
    Nowhere,
}

impl SourceArgs {
    /// Returns the source file that the option or the configuration names.
    pub fn file(&self, globals: &Globals) -> Option<PathBuf> {
        match self.origin(config_file(globals).as_ref()) {
            Origin::File(file) => Some(file),
            Origin::Cluster | Origin::Nowhere => None,
        }
    }

    /// Returns whether the node is to run only the types of its binary.
    pub fn ignores_program(&self, globals: &Globals) -> bool {
        matches!(self.origin(config_file(globals).as_ref()), Origin::Nowhere)
    }

    /// An option overrides the configuration, whose errors are reported when it is loaded.
    fn origin(&self, config: Option<&Source>) -> Origin {
        let configured = config.filter(|_| !self.no_program).and_then(Config::source_file_in);
        match self.actors.clone().or(configured) {
            Some(file) => Origin::File(file),
            None if self.no_program || config.is_some_and(Config::ignores_program_in) => Origin::Nowhere,
            None => Origin::Cluster,
        }
    }
}

impl BuiltIn {
    /// Adds the types of the file that the option or the configuration names, if any.
    pub(super) fn with_source(self, args: &SourceArgs, globals: &Globals) -> Result<Types, Failure> {
        self.with_source_of(args, config_file(globals).as_ref())
    }

    /// Like [`BuiltIn::with_source`], for this configuration.
    pub(super) fn with_source_of(self, args: &SourceArgs, config: Option<&Source>) -> Result<Types, Failure> {
        match args.origin(config) {
            Origin::File(file) if args.actors.is_some() => self.with_file(&file).map(Types::Decided),
            Origin::File(file) => Ok(Types::OfFile(self, file)),
            Origin::Cluster => Ok(Types::OfCluster(self)),
            Origin::Nowhere => Ok(Types::Decided(self.registry)),
        }
    }

    /// Returns the types for a command that only describes data. It still works while the configured file or the program has
    /// errors. `find` is called if the cluster's program applies.
    pub(super) fn for_describing(
        self,
        args: &SourceArgs,
        globals: &Globals,
        find: impl FnOnce() -> Option<RevisionSource>,
    ) -> Result<Registry, Failure> {
        let compiled = match args.origin(config_file(globals).as_ref()) {
            Origin::File(file) if args.actors.is_some() => Some(compile_file(&file)?),
            Origin::File(file) => match find().filter(|source| source.is_deployed) {
                Some(deployed) => compile_revision(deployed).ok(),
                None => compile_file(&file).ok(),
            },
            Origin::Cluster => {
                find().filter(|source| self.may_run(&source.revision)).and_then(|source| compile_revision(source).ok())
            }
            Origin::Nowhere => None,
        };
        match compiled {
            Some(compiled) => self.with_compiled_source(compiled),
            None => Ok(self.registry),
        }
    }
}

fn config_file(globals: &Globals) -> Option<Source> {
    Source::open(globals.config.as_deref()?).ok()
}
