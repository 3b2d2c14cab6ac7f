//! The command line: what the binary does when it is not a device host.
//!
//! Tables and messages are for people; with `--json` stdout holds exactly one JSON value, for programs, whatever
//! happens. Logs and messages about errors go to stderr in either case. `exit` has the exit codes.

mod actor;
mod backup;
mod certificate;
mod cluster;
mod config;
mod connect;
mod deadletter;
#[cfg(feature = "demo")]
mod demo;
#[cfg(test)]
mod deployed;
mod devices;
mod exit;
mod health;
mod left_out;
mod node;
mod output;
mod recover;
mod signals;
mod status;
mod storage;
mod top;
mod upgrade;
mod values;

use std::io::{Write, stderr};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgAction, Args, CommandFactory, Parser, Subcommand};
use clap_complete::Shell;
use ringhold_kernels::registry::Registry;

use crate::config::rule;
use crate::config::secret::redacted;
use crate::device::{cuda, host};
use crate::runtime::logs;
use exit::Failure;
use output::Output;
use values::{path, time};

/// Actors that live on GPUs: runs nodes, and talks to them.
#[derive(Parser)]
#[command(name = "ringhold", version, after_help = exit::HELP, max_term_width = 100, subcommand_required = true)]
#[command(arg_required_else_help = true, propagate_version = true)]
struct Cli {
    #[command(flatten)]
    globals: Globals,
    #[command(subcommand)]
    command: Command,
}

/// Options of every command.
#[derive(Args, Clone, Debug)]
struct Globals {
    /// Print one JSON value on stdout instead of tables
    #[arg(long, global = true)]
    json: bool,

    /// The node to talk to, or several of one cluster: the first that answers is used [default: `listen` of the
    /// configuration, 127.0.0.1:7420]
    #[arg(long, global = true, value_name = "HOST:PORT", value_delimiter = ',', value_parser = rule::host_port)]
    address: Vec<String>,

    /// The node's data folder, which also has the certificates for clients on its machine [default: ringhold-data]
    #[arg(long, global = true, value_name = "FOLDER", value_parser = path())]
    data_dir: Option<PathBuf>,

    /// A folder with ca.pem, client.pem and client.key to talk to the node with [default: `tls` in the data folder]
    #[arg(long, global = true, value_name = "FOLDER", value_parser = path())]
    tls: Option<PathBuf>,

    /// A configuration file; without one every field has its default
    #[arg(long, global = true, value_name = "FILE", value_parser = path())]
    config: Option<PathBuf>,

    /// How long the command may wait for the node, at however many addresses: 500ms, 5s, 1m
    #[arg(long, global = true, value_name = "TIME", default_value = "5s", value_parser = time)]
    deadline: Duration,

    /// Log more; twice for everything
    #[arg(short, long, global = true, action = ArgAction::Count)]
    verbose: u8,
}

#[derive(Subcommand)]
enum Command {
    /// Run a year of flights through actors, and check every actor's state
    #[cfg(feature = "demo")]
    Demo(crate::demo::Options),

    /// Run a node
    #[command(subcommand)]
    Node(NodeCommand),

    /// Manage the node's cluster, through any of its nodes
    #[command(subcommand)]
    Cluster(ClusterCommand),

    /// Show the node: its devices, its clients, what it could not deliver
    Status,

    /// Watch what the nodes of the cluster do; with --json, one line for each update
    Top(top::Options),

    /// Show this machine's GPUs and cores, and the node's devices and their workers
    ///
    /// The machine is not shown if --address names a node, which may run elsewhere.
    Devices {
        #[command(subcommand)]
        command: Option<DevicesCommand>,
    },

    /// Show whether the node is live or ready, or how healthy its devices are; the exit code is 1 if the answer is no
    Health {
        /// What to check; devices: whether each device works; cluster: whether all actors can be reached, and no node has far more
        /// shards than its share
        #[arg(value_enum, default_value_t = HealthOf::Ready)]
        of: HealthOf,
    },

    /// Manage messages that were not handled: they are kept with the reason
    #[command(subcommand, name = "deadletter")]
    DeadLetter(DeadLetterCommand),

    /// Talk to actors
    #[command(subcommand)]
    Actor(ActorCommand),

    /// Manage the checkpoints in a data folder that no node has open
    #[command(subcommand)]
    Storage(StorageCommand),

    /// Write and check configuration files
    #[command(subcommand)]
    Config(ConfigCommand),

    /// Print a completion script for a shell
    Completions { shell: Shell },

    /// Write a manual page for each command, for `man`
    Man {
        /// The folder that gets them; it is created if it does not exist
        #[arg(value_parser = path())]
        folder: PathBuf,
    },
}

#[derive(Subcommand)]
enum NodeCommand {
    /// Start a node and run it until SIGTERM or SIGINT; then it drains and exits with 0
    ///
    /// With --json, it prints one line on stdout with its address once it listens.
    Start {
        /// The address to listen at, in place of the configured one; port 0 takes any free port
        #[arg(long, value_name = "IP:PORT", value_parser = rule::address)]
        listen: Option<SocketAddr>,

        /// Nodes of a cluster to join, in place of the configured ones; a node that already belongs to it stays in it
        #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = rule::host_port)]
        join: Vec<String>,

        /// A file with a token of that cluster (`ringhold cluster token`), for a node without its certificates; - reads
        /// stdin
        #[arg(long, value_name = "FILE", value_parser = path())]
        token: Option<PathBuf>,
    },

    /// Say what this binary would refuse of a node that another one runs, before that is stopped
    ///
    /// Run it on the node's machine, with its configuration. The exit code is 4 if there is anything.
    UpgradeCheck,

    /// Give a node no more shards, so that it can be removed
    Drain {
        /// Its number or name: see `ringhold cluster nodes`
        node: String,

        /// Let it be given shards again
        #[arg(long)]
        undo: bool,
    },

    /// Remove a node that owns no shards from the cluster; it can only come back as a new node
    Remove {
        /// Its number or name: see `ringhold cluster nodes`. Name several if they are lost together
        #[arg(required = true)]
        node: Vec<String>,

        /// The node is lost for good with the only copy of some shards: others take these over, without their actors'
        /// state
        #[arg(long)]
        lose_shards: bool,

        /// Do it without asking
        #[arg(long)]
        yes: bool,
    },

    /// Change how much a running node logs, until it restarts
    Log {
        #[arg(value_parser = ["error", "warn", "info", "debug", "trace"])]
        level: String,
    },
}

#[derive(Subcommand)]
enum ClusterCommand {
    /// Create a cluster with a data folder as its first node's; `ringhold node start` does so by itself if there is
    /// none
    Init,

    /// Show the cluster: its leader, its voters, and whether a majority agrees
    Status,

    /// List the nodes
    Nodes,

    /// List the devices of all nodes
    Devices,

    /// Show which device owns which shards
    Shards,

    /// Show which shards to move between the devices of all nodes, and why; nothing is moved
    Plan,

    /// Make the moves that `plan` shows
    Rebalance {
        /// Do it without asking
        #[arg(long)]
        yes: bool,
    },

    /// Move shards to another device, on the same node or another, while both keep running
    Migrate {
        /// The shards: 7, or 0-63,128-191; all must be on one device
        shards: String,

        /// The device's number: see `ringhold cluster devices`
        #[arg(long)]
        to: u16,
    },

    /// List the settings of the whole cluster, or change some
    ///
    /// It asks before a change that deletes copies of checkpoints.
    Settings {
        /// What to set
        #[arg(value_name = "NAME=VALUE")]
        set: Vec<String>,

        /// Do it without asking
        #[arg(long)]
        yes: bool,
    },

    /// Back up the whole cluster, as it is at one moment, to a folder on this machine
    Backup {
        /// A folder that does not exist yet
        #[arg(value_parser = path())]
        folder: PathBuf,
    },

    /// Restore a backup into a data folder (--data-dir), as the first node of a new cluster
    Restore {
        /// The folder of the backup
        #[arg(value_parser = path())]
        folder: PathBuf,
    },

    /// Found the cluster again from what is left, after its majority was lost for good
    ///
    /// Run it on a node that is left and does not run (--data-dir). It says what there is and what is missing, and asks.
    /// The node is then the first one of a cluster with the same name, settings and certificates.
    Recover {
        /// Data folders of other nodes that are left, copied to this machine: the best copy of each device is used
        #[arg(long, value_name = "FOLDER", value_parser = path())]
        also: Vec<PathBuf>,

        /// Do it without asking
        #[arg(long)]
        yes: bool,
    },

    /// Make a token that lets one node join, once
    ///
    /// Anyone who has it can add a node to the cluster: treat it like a password.
    Token {
        /// How long it is valid: 10m, 1h
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = time)]
        valid: Duration,

        /// Give the node the authority's key too, so that it can issue certificates if the others that have it are gone
        #[arg(long)]
        authority: bool,
    },

    /// Issue a certificate for a key that is generated here, and write both to a folder for `--tls`
    ///
    /// In a folder that already has certificates of the cluster, it replaces the old one: programs that use the folder
    /// keep running, and take the new one for their next connection.
    Certificate(certificate::Options),

    /// Revoke a certificate or a join token: no node accepts it any more, and its connections are closed
    Revoke {
        /// Its file, the token itself, or its serial number in hexadecimal: see `ringhold cluster revoked` and the audit log
        #[arg(value_name = "FILE|TOKEN|SERIAL")]
        which: String,
    },

    /// List the certificates that were revoked and have not expired
    Revoked,

    /// List the tenants that share the cluster, add one, or change how much one may use
    Tenant(cluster::tenant::Options),
}

#[derive(Subcommand)]
enum DevicesCommand {
    /// Move a device to its fallback, so that its GPU can be serviced; `retry` moves it back
    Fallback {
        /// The device's name
        device: String,
    },

    /// Retry the GPU of a device that has fallen back, once the GPU has been serviced
    Retry {
        /// The device's name
        device: String,
    },
}

#[derive(Subcommand)]
enum ActorCommand {
    /// Show the node's actor types, or the messages of one
    Types {
        /// Show this type's state, messages and replies
        name: Option<String>,
    },

    /// Send a message and do not wait for a reply
    Tell(MessageArgs),

    /// Send a message and print the reply
    Ask(MessageArgs),

    /// Show the state of an actor
    Inspect {
        #[command(flatten)]
        actor: ActorArgs,

        #[command(flatten)]
        of: TenantArgs,
    },

    /// Show which actors handle the most messages now, on all nodes; it takes about a second
    Busy {
        /// Only those of this type
        #[arg(value_name = "TYPE")]
        type_name: Option<String>,

        /// How many, at most
        #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=100))]
        limit: u32,
    },

    /// Stop an actor that keeps itself busy; its state stays
    ///
    /// The messages and timers that it has sent itself are not run: they are kept as dead letters. It still handles
    /// messages from others.
    Stop(StopArgs),

    /// Stop an actor and delete its state; the next message finds a new one
    Delete(StopArgs),
}

#[derive(Args)]
struct ActorArgs {
    /// The actor's type: see `ringhold actor types`
    #[arg(value_name = "TYPE")]
    type_name: String,

    /// The actor's key: a number, a name of up to 8 bytes, or hash:TEXT for longer text; number:N and name:TEXT if it
    /// could be either
    key: String,
}

#[derive(Args)]
struct TenantArgs {
    /// The tenant whose actor it is, in place of your own: see `ringhold cluster tenant`
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
}

#[derive(Args)]
struct StopArgs {
    #[command(flatten)]
    actor: ActorArgs,

    #[command(flatten)]
    of: TenantArgs,

    /// Do it without asking
    #[arg(long)]
    yes: bool,
}

#[derive(Args)]
struct MessageArgs {
    #[command(flatten)]
    actor: ActorArgs,

    /// The message: '{"Deposit": {"cents": 5}}', '"Read"' or Read; - reads it from stdin
    message: String,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum HealthOf {
    Live,
    Ready,
    Devices,
    Cluster,
}

#[derive(Subcommand)]
enum DeadLetterCommand {
    /// List them, the newest first
    List {
        #[command(flatten)]
        which: WhichLetters,

        /// How many, at most
        #[arg(long, default_value_t = 20)]
        limit: u32,
    },

    /// Show one: its message, its actor, why it was not handled, and which device hosts it crashed, if any
    Show { number: u64 },

    /// Send them again, the oldest first; each is kept until its device has it
    ///
    /// They are sent as tells: no client waits for the reply to an ask any more. A message that was put aside because
    /// it crashed device hosts is run again.
    Retry(LetterArgs),

    /// Delete them
    Drop(LetterArgs),
}

#[derive(Args)]
struct WhichLetters {
    /// Only messages to actors of this type
    #[arg(long = "type", value_name = "TYPE")]
    to_type: Option<String>,

    /// Only those with this reason: poison, no_actor, …
    #[arg(long)]
    reason: Option<String>,
}

#[derive(Args)]
struct LetterArgs {
    /// Their numbers: see `ringhold deadletter list`
    #[arg(value_name = "NUMBER")]
    numbers: Vec<u64>,

    #[command(flatten)]
    which: WhichLetters,

    /// All of them
    #[arg(long, conflicts_with = "numbers")]
    all: bool,

    /// Do it without asking
    #[arg(long)]
    yes: bool,
}

#[derive(Subcommand)]
enum StorageCommand {
    /// List the checkpoints
    List,

    /// Read every byte, and report what is damaged and what it costs; the exit code is 1 if anything is
    Verify,

    /// Show what a checkpoint holds, or the state of one actor in it
    Show {
        /// The device's name: see `ringhold storage list`
        device: String,

        /// An actor's type, to show one actor
        #[arg(value_name = "TYPE", requires = "key")]
        type_name: Option<String>,

        /// The actor's key: a number, a name of up to 8 bytes, or hash:TEXT for longer text; number:N and name:TEXT if
        /// it could be either
        key: Option<String>,

        /// Which checkpoint [default: the newest whole one]
        #[arg(long)]
        epoch: Option<u64>,
    },

    /// Merge each device's chain of changes into one full checkpoint, and remove what is no longer kept
    Compact {
        /// Only this device's
        device: Option<String>,
    },

    /// Write each device's newest whole checkpoint to one file
    Export {
        #[arg(value_parser = path())]
        file: PathBuf,

        /// Only this device's
        #[arg(long)]
        device: Option<String>,
    },

    /// Import checkpoints from a file, in place of all existing ones of the same devices
    ///
    /// The folder must belong to the node that exported them, or be new. It asks before it replaces anything.
    Import {
        #[arg(value_parser = path())]
        file: PathBuf,

        /// Replace what is there without asking
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Subcommand)]
enum ConfigCommand {
    /// Print a configuration file that documents every field and holds the defaults
    Default,

    /// Check a configuration file and list all errors
    Check {
        /// The file; - reads stdin [default: that of --config, or the defaults on this machine]
        #[arg(value_parser = path())]
        file: Option<PathBuf>,
    },
}

/// Runs the command that the process's arguments name, with these actor types.
///
/// A binary's `main` needs nothing else:
///
/// ```no_run
/// # use ringhold_kernels::registry::Registry;
/// fn main() -> std::process::ExitCode {
///     let mut registry = Registry::new();
///     // registry.register::<my_actor::Actor>() for each type
///     ringhold::cli::main(registry)
/// }
/// ```
pub fn main(registry: Registry) -> ExitCode {
    give_memory_back();
    let mut arguments = std::env::args_os().skip(1).map(|text| text.to_string_lossy().into_owned());
    match arguments.next().as_deref() {
        Some(host::ROLE) => return end(node::device_host(arguments, registry), Output { json: false }),
        Some(cuda::PROBE) => return ExitCode::from(node::gpu_probe()),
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
    end(run(cli, registry, output), output)
}

/// Makes the C library return large blocks to the system when they are freed. By default it soon keeps them. Small blocks then settle
/// between those of a node's disk writes, until the node holds several times the memory that it uses.
fn give_memory_back() {
    #[cfg(target_env = "gnu")]
    // SAFETY: it changes a setting of the allocator, and nothing else.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 256 << 10);
    }
}

fn end(result: Result<u8, Failure>, output: Output) -> ExitCode {
    logs::finish();
    match result.and_then(|code| output::written().map(|()| code)) {
        Ok(code) => ExitCode::from(code),
        Err(failure) => output.failure(&failure),
    }
}

/// Returns whether a command may write to a data folder.
fn uses_data_folder(command: &Command) -> bool {
    use ClusterCommand::{Init, Recover, Restore};
    use NodeCommand::{Start, UpgradeCheck};
    matches!(
        command,
        Command::Storage(_)
            | Command::Node(Start { .. } | UpgradeCheck)
            | Command::Cluster(Init | Recover { .. } | Restore { .. })
    )
}

fn run(cli: Cli, registry: Registry, output: Output) -> Result<u8, Failure> {
    let globals = &cli.globals;
    let _handover = uses_data_folder(&cli.command).then(|| config::handover(globals));
    match cli.command {
        #[cfg(feature = "demo")]
        Command::Demo(options) => demo::run(&options, globals, registry, output),
        Command::Node(NodeCommand::Start { listen, join, token }) => {
            node::start(globals, node::Start { listen, join, token }, registry, output)
        }
        Command::Node(NodeCommand::UpgradeCheck) => upgrade::check(globals, &registry, output),
        Command::Node(NodeCommand::Drain { node, undo }) => cluster::drain(globals, &node, !undo, output),
        Command::Node(NodeCommand::Remove { node, lose_shards, yes }) => {
            cluster::remove(globals, &node, lose_shards, yes, output)
        }
        Command::Node(NodeCommand::Log { level }) => status::log(globals, &level, output),
        Command::Cluster(command) => cluster::run(&command, globals, &registry, output),
        Command::Status => status::status(globals, output),
        Command::Top(options) => top::run(&options, globals, output),
        Command::Devices { command: None } => devices::run(globals, output),
        Command::Devices { command: Some(DevicesCommand::Fallback { device }) } => {
            devices::fallback(globals, &device, output)
        }
        Command::Devices { command: Some(DevicesCommand::Retry { device }) } => {
            devices::retry(globals, &device, output)
        }
        Command::Health { of } => health::run(globals, of, output),
        Command::DeadLetter(command) => deadletter::run(&command, globals, output),
        Command::Actor(ActorCommand::Types { name }) => actor::types(globals, name.as_deref(), &registry, output),
        Command::Actor(ActorCommand::Tell(message)) => actor::tell(globals, &message, output),
        Command::Actor(ActorCommand::Ask(message)) => actor::ask(globals, &message, output),
        Command::Actor(ActorCommand::Inspect { actor, of }) => actor::inspect(globals, &actor, &of, &registry, output),
        Command::Actor(ActorCommand::Busy { type_name, limit }) => {
            actor::busy(globals, type_name.as_deref(), limit, output)
        }
        Command::Actor(ActorCommand::Stop(args)) => actor::stop(globals, &args, false, output),
        Command::Actor(ActorCommand::Delete(args)) => actor::stop(globals, &args, true, output),
        Command::Storage(command) => storage::run(&command, globals, &registry, output),
        Command::Config(ConfigCommand::Default) => config::default(output),
        Command::Config(ConfigCommand::Check { file }) => {
            config::check(file.as_deref().or(globals.config.as_deref()), globals, &registry, output)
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
