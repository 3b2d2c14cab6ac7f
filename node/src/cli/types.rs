//! The actor types that a command works with: those of the binary, and those of a source file.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use clap::Args;
use ringhold_kernels::registry::{self, Registry};
use ringhold_source::{Program, RegisterError};

use super::exit::{self, Failure};
use super::output::printable;
use super::values::path;
use super::{Globals, checker};
use crate::client::Code;
use crate::config::{NodeSettings, Source};

#[derive(Args, Clone, Debug, Default)]
pub(super) struct SourceArgs {
    /// A Rust file with the node's actor types [default: `actors.source` of the configuration]
    #[arg(long, value_name = "FILE", value_parser = path())]
    pub actors: Option<PathBuf>,
}

/// The types that were compiled into the binary.
pub struct BuiltIn {
    pub registry: Registry,
    /// Whether they are the samples of the shipped binary, which a source file replaces.
    pub are_samples: bool,
}

impl BuiltIn {
    /// Adds the types of the file that the option or the configuration names, if any.
    pub(super) fn with_source(self, args: &SourceArgs, globals: &Globals) -> Result<Registry, Failure> {
        self.with_file(args.actors.clone().or_else(|| configured(globals)).as_deref())
    }

    /// Like [`BuiltIn::with_source`], for a command that only describes data. It still works while the configured file has errors.
    pub(super) fn for_describing(self, args: &SourceArgs, globals: &Globals) -> Result<Registry, Failure> {
        if args.actors.is_some() {
            return self.with_source(args, globals);
        }
        match configured(globals).map(|file| (compile(&file), file)) {
            Some((Ok(program), file)) => self.with_program_of(&file, program),
            Some((Err(_), _)) | None => Ok(self.registry),
        }
    }

    pub fn with_file(self, file: Option<&Path>) -> Result<Registry, Failure> {
        let Some(file) = file else { return Ok(self.registry) };
        self.with_program_of(file, compile(file)?)
    }

    fn with_program_of(self, file: &Path, program: Program) -> Result<Registry, Failure> {
        let cannot = |code, why: &str| cannot_load(file, code, why);
        // SAFETY: the checker is a process of this binary.
        unsafe { self.with_program(program) }.map_err(|error| match error {
            RegisterError::Conflict(registry::Error::Twice(name)) => {
                cannot(Code::InvalidSource, &format!("this binary has a type named `{name}` too. Rename or remove one"))
            }
            RegisterError::Conflict(_) => cannot(Code::InvalidSource, &error.to_string()),
            RegisterError::Memory(_) => cannot(Code::Internal, &error.to_string()),
        })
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

fn compile(file: &Path) -> Result<Program, Failure> {
    let why = "this binary was built without the feature `cranelift`. Enable it, or register the types in `main`";
    checker::check(file)?.1.ok_or_else(|| cannot_load(file, Code::InvalidArgument, why))
}

fn cannot_load(file: &Path, code: Code, why: &str) -> Failure {
    Failure::coded(code, format!("cannot load the actors of {}: {why}", printable(&file.display().to_string())))
}

/// Returns the configuration's source file. The errors of a configuration are reported when it is loaded.
fn configured(globals: &Globals) -> Option<PathBuf> {
    NodeSettings::source_file_in(&Source::open(globals.config.as_deref()?).ok()?)
}
