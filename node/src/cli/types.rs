//! The actor types that a command works with: those of the binary, and those of a source file or of the cluster's program.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use clap::Args;
use ringhold_cluster::state::{State, apply_source};
use ringhold_kernels::registry::{self, Registry, SourceText};
use ringhold_source::{Program, RegisterError};
use ringhold_storage::folder::DataFolder;
use ringhold_wire::wire::program::{Revision, RevisionSource, RevisionType};

use super::exit::{self, Failure};
use super::output::printable;
use super::values::path;
use super::{Globals, checker, storage};
use crate::client::Code;
use crate::config::{Config, Source};
use crate::membership::{LastView, StoppedMember};

#[derive(Args, Clone, Debug, Default)]
pub(super) struct SourceArgs {
    /// A Rust file with the node's actor types [default: `actors.source` of the configuration, or else the cluster's program]
    #[arg(long, value_name = "FILE", value_parser = path())]
    pub actors: Option<PathBuf>,

    /// Use only the actor types of this binary, and neither `actors.source` nor the cluster's program
    #[arg(long, conflicts_with = "actors")]
    pub no_program: bool,
}

/// The remedy for a node whose binary cannot run the deployed revision.
pub(super) const LEAVE_DEPLOYED: &str = "To let each node run its own types, run `ringhold cluster settings deploy=off`. If no node \
    runs, first start them with their previous binary and options";

/// The types that were compiled into the binary.
#[derive(Clone)]
pub struct BuiltIn {
    pub registry: Registry,
    /// Whether they are the samples of the shipped binary, which a source file replaces.
    pub are_samples: bool,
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

    /// Adds the types of a revision of the cluster's program, unless this binary replaces it.
    pub(super) fn with_revision(self, source: Option<RevisionSource>) -> Result<Registry, Failure> {
        let Some(source) = source.filter(|source| self.may_run(&source.revision)) else { return Ok(self.registry) };
        let number = source.revision.number;
        let is_deployed = source.is_deployed;
        compile_revision(source).and_then(|compiled| self.with_compiled_source(compiled)).map_err(|failure| {
            if is_deployed {
                return failure.and(&format!("\nRevision {number} is deployed. {LEAVE_DEPLOYED}"));
            }
            let remedy = format!(
                "Print it with `ringhold program source {number}` and `--local` or `--backup`, correct it, and name it with \
                 `--actors`. `--no-program` runs only this binary's types"
            );
            Failure { message: format!("{}\n\n{remedy}", failure.message), ..failure }
        })
    }

    /// Adds the types of a text that is being deployed.
    pub(super) fn with_text(self, source: SourceText) -> Result<Registry, Failure> {
        let name = printable(&source.file);
        self.with_compiled_source(compile(source, name)?)
    }

    /// Adds the types of a file.
    pub(super) fn with_file(self, path: &Path) -> Result<Registry, Failure> {
        self.with_compiled_source(compile_file(path)?)
    }

    /// Returns false if the binary has no compiler, or if a type has moved from the source file into the binary.
    fn may_run(&self, revision: &Revision) -> bool {
        let is_built_in = |of: &RevisionType| !self.are_samples && self.registry.by_name(&of.name).is_some();
        cfg!(feature = "cranelift") && !revision.types.iter().any(is_built_in)
    }

    fn with_compiled_source(self, Compiled { name, source, program }: Compiled) -> Result<Registry, Failure> {
        let cannot = |code, why: &str| cannot_load(&name, code, why);
        // SAFETY: the checker is a process of this binary.
        let mut registry = unsafe { self.with_program(program) }.map_err(|error| match error {
            RegisterError::Conflict(registry::Error::Twice(name)) => {
                cannot(Code::InvalidSource, &format!("this binary has a type named `{name}` too. Rename or remove one"))
            }
            RegisterError::Conflict(_) => cannot(Code::InvalidSource, &error.to_string()),
            RegisterError::Memory(_) => cannot(Code::Internal, &error.to_string()),
        })?;
        apply_source(&mut registry, source).map_err(|failed| cannot(failed.code(), &failed.text))?;
        Ok(registry)
    }

    /// Adds the types that a node has compiled and passed to its device host.
    pub fn with_compiled(self, compiled: Option<OwnedFd>) -> Result<Registry, Failure> {
        let Some(compiled) = compiled else { return Ok(self.registry) };
        let failed = |why: String| Failure::new(exit::FAILED, format!("cannot load the node's actor types: {why}"));
        let program = Program::read(&File::from(compiled)).map_err(|why| failed(why.to_string()))?;
        // SAFETY: the node is a process of this binary, and has sealed the file.
        unsafe { self.with_program(program) }.map_err(|why| failed(why.to_string()))
    }

    /// # Safety
    /// As for [`Program::register`].
    unsafe fn with_program(self, program: Program) -> Result<Registry, RegisterError> {
        let mut registry = if self.are_samples { Registry::new() } else { self.registry };
        // SAFETY: the caller's.
        unsafe { program.register(&mut registry) }.map(|()| registry)
    }
}

/// A source file and its code.
struct Compiled {
    /// Names the file in error messages.
    name: String,
    source: SourceText,
    program: Program,
}

fn compile_file(path: &Path) -> Result<Compiled, Failure> {
    let name = printable(&path.display().to_string());
    let file = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let text = checker::read(path, &name).map_err(|failure| {
        let remedy = "a node that has run this file starts without it, if you leave out `--actors` and `actors.source`";
        if path.exists() { failure } else { failure.and(remedy) }
    })?;
    compile(SourceText { file, text, lineage: Vec::new() }, name)
}

fn compile_revision(source: RevisionSource) -> Result<Compiled, Failure> {
    let revision = &source.revision;
    let name = format!("{} (revision {} of the cluster's program)", printable(&revision.file), revision.number);
    compile(source.into(), name)
}

fn compile(source: SourceText, name: String) -> Result<Compiled, Failure> {
    let why = "this binary was built without the feature `cranelift`. Enable it, or register the types in `main`";
    let program = checker::check_text(&source.text, &name)?.1;
    let program = program.ok_or_else(|| cannot_load(&name, Code::InvalidArgument, why))?;
    Ok(Compiled { name, source, program })
}

fn cannot_load(name: &str, code: Code, why: &str) -> Failure {
    Failure::coded(code, format!("cannot load the actors of {name}: {why}"))
}

fn config_file(globals: &Globals) -> Option<Source> {
    Source::open(globals.config.as_deref()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shipped::counter;

    #[test]
    fn a_binary_that_contains_a_type_of_the_program_replaces_the_program() {
        let built_in = |are_samples| {
            let mut registry = Registry::new();
            registry.register::<counter::Actor>().unwrap();
            BuiltIn { registry, are_samples }
        };
        let revision = |names: &[&str]| Revision {
            types: names.iter().map(|name| RevisionType { name: (*name).into(), version: 1, layout_hash: 0 }).collect(),
            ..Revision::default()
        };
        let moved = RevisionSource {
            revision: revision(&["meter", "counter"]),
            text: "never compiled".into(),
            is_deployed: false,
            lineage: Vec::new(),
        };
        let registry = built_in(false).with_revision(Some(moved)).unwrap();
        assert!(registry.by_name("counter").is_some() && registry.source_text().is_none());
        assert_eq!(built_in(false).may_run(&revision(&["meter"])), cfg!(feature = "cranelift"));
        assert_eq!(built_in(true).may_run(&revision(&["counter"])), cfg!(feature = "cranelift"));
    }
}
