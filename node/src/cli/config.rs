//! `config default`, `config check`.

use std::io::{Read, Write, stderr, stdin};
use std::path::Path;

use ringhold_storage::owner::Handover;
use serde_json::{Value, json};

use super::Globals;
use super::output::Output;
use super::types::{SourceArgs, last_program};
use crate::config::{Checks, Config, Error, Overrides, Source};
use crate::exit::{self, Failure};
use crate::node::preflight;
use crate::source::BuiltIn;

pub fn default(output: Output) -> Result<u8, Failure> {
    let text = Config::default().to_toml();
    let table: Value = toml::from_str(&text).expect("the printed default is TOML");
    output.result(table, || text);
    Ok(exit::OK)
}

/// Checks a file, or stdin if it is `-`, as the start of a node with these actor types would.
pub fn check(
    file: Option<&Path>,
    args: SourceArgs,
    globals: &Globals,
    types: BuiltIn,
    output: Output,
) -> Result<u8, Failure> {
    let name = file.map(|file| file.display().to_string());
    let source = match file {
        Some(file) if file.as_os_str() == "-" => Some(from_stdin()?),
        Some(file) => Some(Source::open(file)?),
        None => None,
    };
    let registry = types.with_source_of(&args, source.as_ref())?;
    let registry = registry.or_program(|| last_program(values_of(source.clone(), globals)))?;
    match preflight::load_checked(source, &overrides(globals), &registry, preflight::check) {
        Ok(_) => {
            output.result(json!({"valid": true, "file": name, "problems": []}), || match &name {
                Some(name) => format!("{name}: no errors\n"),
                None => "no file was given; the defaults have no errors on this machine\n".into(),
            });
            Ok(exit::OK)
        }
        // For programs, the list of problems is the result, not a failure.
        Err(Error::Invalid(invalid)) if output.json => {
            output.result(json!({"valid": false, "file": name, "problems": invalid.problems}), String::new);
            let _ = writeln!(stderr(), "error: {invalid}");
            Ok(exit::USAGE)
        }
        Err(error) => Err(error.into()),
    }
}

fn from_stdin() -> Result<Source, Failure> {
    let mut bytes = Vec::new();
    let read = stdin().read_to_end(&mut bytes);
    read.map_err(|e| Failure::usage(format!("cannot read the configuration from stdin: {e}")))?;
    Ok(Source { file: None, bytes })
}

/// Loads the configuration for commands that start no node. A file that does not suit this machine can still name the
/// node's address and its data directory.
pub fn values(globals: &Globals) -> Result<Config, Failure> {
    values_of(globals.config.as_deref().map(Source::open).transpose()?, globals)
}

fn values_of(source: Option<Source>, globals: &Globals) -> Result<Config, Failure> {
    Ok(Config::check_all(source, &overrides(globals), Checks::Values)?)
}

pub fn overrides(globals: &Globals) -> Overrides {
    Overrides { data_dir: globals.data_dir.clone(), listen: None, join: Vec::new() }
}

/// Returns a guard that gives the files that the command creates to the owner of the data directory.
pub fn handover(globals: &Globals) -> Option<Handover> {
    Handover::to_owner_of(&values(globals).ok()?.node.data_dir)
}
