//! The command line.
//!
//! With `--json`, stdout always receives exactly one JSON value, even after a failure. Logs and error messages go to
//! stderr in either case. `crate::exit` lists the exit codes.

mod actor;
mod allocator;
mod args;
mod backup;
mod certificate;
mod check;
mod cluster;
mod config;
mod connect;
mod deadletter;
#[cfg(feature = "demo")]
mod demo;
mod deploy;
mod devices;
mod events;
mod every;
mod first_types;
mod gpu_check;
mod health;
mod http;
mod left_out;
mod load;
mod location;
mod node;
mod output;
mod producer;
mod program;
mod recover;
#[cfg(test)]
mod shipped_files;
mod signals;
mod status;
mod stop;
mod storage;
mod tables;
mod top;
mod types;
mod upgrade;

use std::io::{Write, stderr};
use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use ringhold_actor::registry::Registry;

use crate::config::secret::redacted;
use crate::exit::{self, Failure};
use crate::source::{BuiltIn, checker};
use args::{
    ActorArgs, ActorCommand, Cli, ClusterCommand, Command, ConfigCommand, DeadLetterCommand, DevicesCommand, Globals,
    HealthOf, LetterArgs, MessageArgs, NodeCommand, StopArgs, StorageCommand, TenantArgs, WhichLetters,
};
use output::Output;
use ringhold_node::device::{cuda, host};
use ringhold_node::runtime::logs;
use types::{SourceArgs, last_program};

/// Runs the command that the process's arguments name, with these actor types. `--actors` adds those of a source file.
///
/// A binary's `main` needs nothing else:
///
/// ```no_run
/// # use ringhold_actor::registry::Registry;
/// fn main() -> std::process::ExitCode {
///     let mut registry = Registry::new();
///     // registry.register::<my_actor::Actor>() for each type
///     ringhold::cli::main(registry)
/// }
/// ```
pub fn main(registry: Registry) -> ExitCode {
    main_with(BuiltIn { registry, are_samples: false })
}

/// Like [`main`], for sample types, which a source file replaces.
#[doc(hidden)]
pub fn main_with_samples(registry: Registry) -> ExitCode {
    main_with(BuiltIn { registry, are_samples: true })
}

fn main_with(types: BuiltIn) -> ExitCode {
    allocator::tune();
    let mut arguments = std::env::args_os().skip(1).map(|text| text.to_string_lossy().into_owned());
    match arguments.next().as_deref() {
        Some(host::ROLE) => return end(node::device_host(arguments, types), Output { json: false }),
        Some(cuda::PROBE) => return ExitCode::from(node::gpu_probe(arguments.collect())),
        Some(checker::CHECKER) => return end(checker::checker(), Output { json: false }),
        _ => {}
    }
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            let text = error.render().to_string();
            if error.use_stderr() {
                let _ = write!(stderr(), "{}", redacted(&text));
                return ExitCode::from(exit::USAGE);
            }
            // `--help` and `--version` are not failures.
            output::print(&text);
            return end(Ok(exit::OK), Output { json: false });
        }
    };
    let output = Output { json: cli.globals.json };
    end(run(cli, types, output), output)
}

fn end(result: Result<u8, Failure>, output: Output) -> ExitCode {
    logs::finish();
    match result.and_then(|code| output::written().map(|()| code)) {
        Ok(code) => ExitCode::from(code),
        Err(failure) => output.failure(&failure),
    }
}

/// Returns whether a command may write to a data directory.
fn uses_data_directory(command: &Command) -> bool {
    use ClusterCommand::{Init, Recover, Restore};
    use NodeCommand::{Rejoin, Start};
    use StorageCommand::{AcceptLoss, Compact, Import};
    matches!(
        command,
        Command::Storage(AcceptLoss { .. } | Compact { .. } | Import { .. })
            | Command::Node(Rejoin { .. } | Start { .. })
            | Command::Cluster(
                Init | Recover { .. } | Restore { part: tables::args::RestoreArgs { type_name: None, .. }, .. }
            )
    )
}

fn run(cli: Cli, types: BuiltIn, output: Output) -> Result<u8, Failure> {
    let globals = &cli.globals;
    let _handover = uses_data_directory(&cli.command).then(|| config::handover(globals));
    let described = |types: BuiltIn| types.for_describing(&SourceArgs::default(), globals, || None);
    match cli.command {
        #[cfg(feature = "demo")]
        Command::Demo(options) => demo::run(&options, globals, types.registry, output),
        Command::Check { file } => check::run(&file, output),
        Command::Node(NodeCommand::Start { listen, join, token, source }) => {
            node::start(globals, node::Start { listen, join, token, source }, types, output)
        }
        Command::Node(NodeCommand::UpgradeCheck(source)) => {
            let registry = types.with_source(&source, globals)?.or_program(|| last_program(config::values(globals)))?;
            upgrade::check(globals, &registry, output)
        }
        Command::Node(NodeCommand::Drain { node, check: true, .. }) => cluster::check_drain(globals, &node, output),
        Command::Node(NodeCommand::Drain { node, undo, .. }) => cluster::drain(globals, &node, !undo, output),
        Command::Node(NodeCommand::Remove { node, lose_shards, yes }) => {
            cluster::remove(globals, &node, lose_shards, yes, output)
        }
        Command::Node(NodeCommand::Rejoin { yes }) => storage::rejoin(globals, yes, output),
        Command::Node(NodeCommand::Log { level }) => status::log(globals, &level, output),
        Command::Cluster(command) => cluster::run(&command, globals, types, output),
        Command::Status => status::status(globals, output),
        Command::Top(options) => top::run(&options, globals, output),
        Command::Devices { command: None } => devices::run(globals, output),
        Command::Devices { command: Some(DevicesCommand::Fallback { device }) } => {
            devices::fallback(globals, &device, output)
        }
        Command::Devices { command: Some(DevicesCommand::Retry { device }) } => {
            devices::retry(globals, &device, output)
        }
        Command::GpuCheck(options) => gpu_check::run(options, output),
        Command::Health { of } => health::run(globals, of, output),
        Command::DeadLetter(command) => deadletter::run(&command, globals, output),
        Command::Actor(ActorCommand::Types { name }) => {
            actor::types(globals, name.as_deref(), &described(types)?, output)
        }
        Command::Actor(ActorCommand::Tell(args)) => load::tell(globals, args, output),
        Command::Actor(ActorCommand::Ask(message)) => actor::ask(globals, &message, output),
        Command::Actor(ActorCommand::TellEvery(args)) => every::tell(globals, &args, output),
        Command::Actor(ActorCommand::StepEvery { every, ticks }) => every::step(globals, &every, ticks, output),
        Command::Actor(ActorCommand::Inspect { actor, of }) => {
            actor::inspect(globals, &actor, &of, &described(types)?, output)
        }
        Command::Actor(ActorCommand::Busy { type_name, limit }) => {
            actor::busy(globals, type_name.as_deref(), limit, output)
        }
        Command::Actor(ActorCommand::Stop(args)) => actor::stop(globals, &args, false, output),
        Command::Actor(ActorCommand::Delete(args)) => tables::delete(globals, args, output),
        Command::Actor(ActorCommand::List(args)) => tables::list(globals, &args, output),
        Command::Actor(ActorCommand::Count(args)) => tables::count(globals, &args, output),
        Command::Actor(ActorCommand::Changes(args)) => tables::changes(globals, &args, output),
        Command::Actor(ActorCommand::Export(args)) => tables::export(globals, &args, output),
        Command::Actor(ActorCommand::Import(args)) => tables::import(globals, &args, output),
        Command::Deploy(options) => deploy::run(&options, globals, output),
        Command::Program(options) => program::run(&options, globals, output),
        Command::Producer(command) => producer::run(&command, globals, output),
        Command::Events(command) => events::run(&command, globals, output),
        Command::Http(options) => http::run(&options, globals, described(types)?, output),
        // The package's `ringhold` script runs these two commands itself.
        Command::Translate { file, .. } => {
            let command = format!("python -m ringhold translate {file:?}");
            let text = format!("cannot translate without the Python package: install it, and run `{command}`");
            Err(Failure::new(exit::USAGE, text))
        }
        Command::Sql { query } => {
            let command = format!("python -m ringhold sql {query:?}");
            let text =
                format!("cannot run SQL without the Python package: install `ringhold[sql]`, and run `{command}`");
            Err(Failure::new(exit::USAGE, text))
        }
        Command::Storage(command) => storage::run(&command, globals, types, output),
        Command::Config(ConfigCommand::Default) => config::default(output),
        Command::Config(ConfigCommand::Check { file, source }) => {
            config::check(file.as_deref().or(globals.config.as_deref()), source, globals, types, output)
        }
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "ringhold", &mut script);
            output::print(&String::from_utf8_lossy(&script));
            Ok(exit::OK)
        }
        Command::Man { folder } => {
            let write =
                std::fs::create_dir_all(&folder).and_then(|()| clap_mangen::generate_to(Cli::command(), &folder));
            write.map_err(|why| Failure::new(exit::FAILED, format!("cannot write to {}: {why}", folder.display())))?;
            let pages = || format!("The manual pages are in {}\n", folder.display());
            output.result(serde_json::json!({"folder": folder.display().to_string()}), pages);
            Ok(exit::OK)
        }
    }
}
