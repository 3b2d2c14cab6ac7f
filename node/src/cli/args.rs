//! The commands and their arguments. The doc comments here are the text of `--help` and of the manual pages.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args, Parser, Subcommand};
use clap_complete::Shell;

use super::load::args::TellArgs;
use super::tables::args::{ChangesArgs, CountArgs, DeleteArgs, ExportArgs, ImportArgs, ListArgs, RestoreArgs};
use super::types::SourceArgs;
use super::{certificate, cluster, events, gpu_check, http, producer, top};
use crate::config::{Location, rule};
use crate::exit;
use crate::values::{location, path, time};

/// Actors that live on GPUs: runs nodes, and talks to them.
#[derive(Parser)]
#[command(name = "ringhold", version, after_help = exit::HELP, max_term_width = 100, subcommand_required = true)]
#[command(arg_required_else_help = true, propagate_version = true)]
pub(super) struct Cli {
    #[command(flatten)]
    pub globals: Globals,
    #[command(subcommand)]
    pub command: Command,
}

/// Options of every command.
#[derive(Args, Clone, Debug)]
pub(super) struct Globals {
    /// Print one JSON value on stdout instead of tables
    #[arg(long, global = true)]
    pub json: bool,

    /// The node to talk to, or several of one cluster: the first that answers is used [default: `listen` of the
    /// configuration, 127.0.0.1:7420]
    #[arg(long, global = true, value_name = "HOST:PORT", value_delimiter = ',', value_parser = rule::host_port)]
    pub address: Vec<String>,

    /// The node's data directory, which also contains certificates for local clients [default: ringhold-data]
    #[arg(long, global = true, value_name = "DIR", value_parser = path())]
    pub data_dir: Option<PathBuf>,

    /// A directory with the ca.pem, client.pem and client.key to connect with [default: `tls` in the data directory]
    #[arg(long, global = true, value_name = "DIR", value_parser = path())]
    pub tls: Option<PathBuf>,

    /// A configuration file; without one every field has its default
    #[arg(long, global = true, value_name = "FILE", value_parser = path())]
    pub config: Option<PathBuf>,

    /// How long the command may wait for the node, at however many addresses: 500ms, 5s, 1m
    #[arg(long, global = true, value_name = "TIME", default_value = "5s", value_parser = time)]
    pub deadline: Duration,

    /// Log more; give twice to log everything
    #[arg(short, long, global = true, action = ArgAction::Count)]
    pub verbose: u8,
}

#[derive(Subcommand)]
pub(super) enum Command {
    /// Run a year of flights through actors, and check every actor's state
    #[cfg(feature = "demo")]
    Demo(crate::demo::Options),

    /// Check the actors in a Rust file, without a Rust compiler; needs no node
    ///
    /// It lists the actor types, or shows each problem with its line. The exit code is 2 if there is a problem.
    Check {
        /// A file with modules under #[ringhold::actor]
        #[arg(value_parser = path())]
        file: PathBuf,
    },

    /// Run a node
    #[command(subcommand)]
    Node(NodeCommand),

    /// Manage the node's cluster, through any of its nodes
    #[command(subcommand)]
    Cluster(ClusterCommand),

    /// Make all nodes switch to another source file of actors, or back to an earlier one
    ///
    /// The nodes compile and check the file while they serve. Then they restart together, and connected clients wait.
    Deploy(super::deploy::Options),

    /// List the revisions of the source file that the cluster keeps, and the nodes that run them
    Program(super::program::Options),

    /// Show the node's devices, clients and dead letters
    Status,

    /// Watch the load of all nodes; with --json, print one line for each update
    Top(top::Options),

    /// Show this machine's GPUs and cores, and the node's devices and their workers
    ///
    /// The machine is not shown if --address names a node, which may run elsewhere.
    Devices {
        #[command(subcommand)]
        command: Option<DevicesCommand>,
    },

    /// Check and measure Ringhold on a GPU of this machine, in about three minutes; needs no node
    ///
    /// It compares results with the CPU's, times the main paths, and prints a short report. It also works on a GPU that
    /// drives a display. The exit code is 1 if a step fails, and 2 if nothing was measured.
    GpuCheck(gpu_check::Options),

    /// Show whether the node is live or ready, or how healthy its devices are; the exit code is 1 if the answer is no
    Health {
        /// The check to run; devices: whether each device works; cluster: whether all actors are reachable, and no node
        /// owns far more shards than its share
        #[arg(value_enum, default_value_t = HealthOf::Ready)]
        of: HealthOf,
    },

    /// Manage dead letters: messages that could not be handled
    #[command(subcommand, name = "deadletter")]
    DeadLetter(DeadLetterCommand),

    /// Talk to actors; list, export, import and delete them
    #[command(subcommand)]
    Actor(ActorCommand),

    /// List and delete named producers, which remember how far their sources are loaded
    #[command(subcommand)]
    Producer(producer::Command),

    /// Follow the events that actors emit, forward them to a webhook, and manage their consumers
    #[command(subcommand)]
    Events(events::Command),

    /// Serve actors, tables and the console over HTTP, until SIGTERM or SIGINT
    ///
    /// Without --login, it serves only this user, with the gateway's certificate. /openapi.json describes the requests,
    /// and --deadline is their default timeout. With --json, the command prints one line with its address once it listens.
    Http(http::Options),

    /// Run a SQL query on a snapshot of all actors; requires the Python package with its extra `sql`
    Sql {
        /// The query, such as "SELECT count(*) FROM account"
        query: String,
    },

    /// Translate the classes of actors in a Python file to a source file for --actors; requires the Python package
    Translate {
        /// The Python file
        file: PathBuf,
        /// The file to write [default: FILE, ending in .rs]
        #[arg(short, long)]
        output: Option<PathBuf>,
    },

    /// Manage the checkpoints in the data directory of a stopped node
    #[command(subcommand)]
    Storage(StorageCommand),

    /// Write and check configuration files
    #[command(subcommand)]
    Config(ConfigCommand),

    /// Print a completion script for a shell
    Completions { shell: Shell },

    /// Write a manual page for each command, for `man`
    Man {
        /// The directory to write to; it is created if necessary
        #[arg(value_name = "DIR", value_parser = path())]
        folder: PathBuf,
    },
}

#[derive(Subcommand)]
pub(super) enum NodeCommand {
    /// Run a node until SIGTERM or SIGINT, then drain it and exit with 0
    ///
    /// With --json, the command prints one line with the node's address once it listens.
    Start {
        /// The address to listen at, overriding the configuration; port 0 takes any free port
        #[arg(long, value_name = "IP:PORT", value_parser = rule::address)]
        listen: Option<SocketAddr>,

        /// Nodes of the cluster to join, overriding the configuration; ignored if this node is already a member
        #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = rule::host_port)]
        join: Vec<String>,

        /// A file with a token of that cluster (`ringhold cluster token`), for a node without its certificates; - reads
        /// stdin
        #[arg(long, value_name = "FILE", value_parser = path())]
        token: Option<PathBuf>,

        #[command(flatten)]
        source: SourceArgs,
    },

    /// Check whether this binary can replace the one that a running node uses
    ///
    /// Run this on the node's machine, with the node's configuration. The exit code is 4 if there is a problem, or if all
    /// nodes must restart together.
    UpgradeCheck(SourceArgs),

    /// Stop giving shards to a node, so that it can be removed
    Drain {
        /// The node's number or name: see `ringhold cluster nodes`
        node: String,

        /// Let the node receive shards again
        #[arg(long)]
        undo: bool,

        /// Only show how many copies and voters would remain
        #[arg(long, conflicts_with = "undo")]
        check: bool,
    },

    /// Remove a node that owns no shards; it can return only as a new node
    Remove {
        /// The node's number or name: see `ringhold cluster nodes`. Name all nodes that were lost together
        #[arg(required = true)]
        node: Vec<String>,

        /// The node is permanently lost with the only replica of some shards: other nodes take them over, without their
        /// actors' state
        #[arg(long)]
        lose_shards: bool,

        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },

    /// Let a stopped member whose Raft log is damaged or lost return to its cluster at its next start
    ///
    /// Run this on the node's machine. The node keeps its number, keys and checkpoints. The other nodes must have a quorum.
    Rejoin {
        /// Do not ask for confirmation if the Raft log can still be read
        #[arg(long)]
        yes: bool,
    },

    /// Change the log level of a running node, until it restarts
    Log {
        #[arg(value_parser = ["error", "warn", "info", "debug", "trace"])]
        level: String,
    },
}

#[derive(Subcommand)]
pub(super) enum ClusterCommand {
    /// Create a cluster whose first node uses this data directory; `ringhold node start` does so automatically if
    /// necessary
    Init,

    /// Show the cluster's leader and voters, and whether it has a quorum
    Status,

    /// List the nodes
    Nodes,

    /// List the devices of all nodes
    Devices,

    /// Show which device owns which shards
    Shards,

    /// Show which shards to move between the devices of all nodes, and why; nothing is moved
    Plan,

    /// Carry out the moves that `plan` shows
    Rebalance {
        /// Do not ask for confirmation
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
    /// A change that deletes replicas asks for confirmation.
    Settings {
        /// The settings to change
        #[arg(value_name = "NAME=VALUE")]
        set: Vec<String>,

        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },

    /// Write a consistent backup of the whole cluster to a directory or to S3
    Backup {
        /// A new or empty directory, or s3://BUCKET/PREFIX (with the usual AWS_* variables)
        #[arg(value_name = "DIR", value_parser = location())]
        folder: Location,
    },

    /// Restore a backup into a data directory (--data-dir), as the first node of a new cluster; or, with --type,
    /// restore one actor type into the running cluster
    Restore {
        /// The directory of the backup, or s3://BUCKET/PREFIX
        #[arg(value_name = "DIR", value_parser = location())]
        folder: Location,

        #[command(flatten)]
        part: RestoreArgs,

        #[command(flatten)]
        source: SourceArgs,
    },

    /// Recover the cluster from its surviving nodes, after the permanent loss of its quorum
    ///
    /// Run this on a surviving node that is stopped (--data-dir). The command lists the surviving and the missing data,
    /// and asks for confirmation. The node then becomes the first of a cluster with the same name, settings and
    /// certificates.
    Recover {
        /// Data directories of other surviving nodes, copied to this machine; the best replica of each device is used
        #[arg(long, value_name = "DIR", value_parser = path())]
        also: Vec<PathBuf>,

        #[command(flatten)]
        source: SourceArgs,

        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },

    /// Create a token that lets one node join, once
    ///
    /// Anyone who has the token can add a node to the cluster: treat it like a password.
    Token {
        /// How long the token is valid: 10m, 1h
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = time)]
        valid: Duration,

        /// Also give the node the authority's key, so that it can issue certificates if the other holders are lost
        #[arg(long)]
        authority: bool,
    },

    /// Generate a key, issue a certificate for it, and write both to a directory for `--tls`
    ///
    /// If the directory already contains certificates of the cluster, the old one is replaced. Programs that use the
    /// directory keep running, and present the new certificate on their next connection.
    Certificate(certificate::Options),

    /// Revoke a certificate or a join token, and close its connections
    Revoke {
        /// The file, the token itself, or the serial number in hexadecimal: see `ringhold cluster revoked` and the
        /// audit log
        #[arg(value_name = "FILE|TOKEN|SERIAL")]
        which: String,

        /// Accepted for scripts: the command never asks for confirmation
        #[arg(long)]
        yes: bool,
    },

    /// List the certificates that were revoked and have not expired
    Revoked,

    /// List the tenants that share the cluster, add or remove one, or change how much one may use
    Tenant(cluster::tenant::Options),
}

#[derive(Subcommand)]
pub(super) enum DevicesCommand {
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
pub(super) enum ActorCommand {
    /// Show the node's actor types, or the messages of one
    Types {
        /// Show this type's state, messages and replies
        name: Option<String>,
    },

    /// Send a message and do not wait for a reply, or send one for each row of a file
    ///
    /// With --file, the columns are the fields of the message. All rows are checked before any is sent.
    Tell(TellArgs),

    /// Send a message and print the reply
    Ask(MessageArgs),

    /// Send a message to every existing actor of a type
    TellEvery(EveryArgs),

    /// Send a message to every existing actor of a type, and wait for all messages that follow from it
    StepEvery {
        #[command(flatten)]
        every: EveryArgs,

        /// How often to do that. --deadline applies to each tick
        #[arg(long, value_name = "N", default_value_t = 1)]
        ticks: u64,
    },

    /// Show the state of an actor
    Inspect {
        #[command(flatten)]
        actor: ActorArgs,

        #[command(flatten)]
        of: TenantArgs,
    },

    /// List the actors of a type on all nodes, as they are at one moment
    List(ListArgs),

    /// Count the actors of a type on all nodes, at one moment
    Count(CountArgs),

    /// Print a line for each actor of a type that changes, until interrupted
    ///
    /// All changes to an actor between two checkpoints are reported as one.
    Changes(ChangesArgs),

    /// Write a consistent snapshot of actors to a directory or to S3
    Export(ExportArgs),

    /// Add the actors of an export, or of a file of CSV or JSON lines, to a running cluster
    ///
    /// The command checks all rows, describes its effect, and asks for confirmation.
    Import(ImportArgs),

    /// Show the actors that currently handle the most messages, on all nodes; takes about a second
    Busy {
        /// Only actors of this type
        #[arg(value_name = "TYPE")]
        type_name: Option<String>,

        /// The most to show
        #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=100))]
        limit: u32,
    },

    /// Stop an actor that keeps itself busy; its state stays
    ///
    /// The actor's timers and messages to itself become dead letters. The actor still handles messages from others.
    Stop(StopArgs),

    /// Stop one actor or many, and delete their state; the next message creates a new actor
    ///
    /// With --where or --all, the command counts the actors and asks for confirmation.
    Delete(DeleteArgs),
}

#[derive(Args)]
pub(super) struct ActorArgs {
    /// The actor's type: see `ringhold actor types`
    #[arg(value_name = "TYPE")]
    pub type_name: String,

    /// The actor's key. If its type declares none: a number, a name of up to 8 bytes, or hash:TEXT for longer text; write
    /// number:N or name:TEXT if it is ambiguous
    pub key: String,
}

#[derive(Args)]
pub(super) struct TenantArgs {
    /// The actor's tenant, if not your own: see `ringhold cluster tenant`
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<String>,
}

#[derive(Args)]
pub(super) struct StopArgs {
    #[command(flatten)]
    pub actor: ActorArgs,

    #[command(flatten)]
    pub of: TenantArgs,

    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
}

#[derive(Args)]
pub(super) struct EveryArgs {
    /// The actors' type: see `ringhold actor types`
    #[arg(value_name = "TYPE")]
    pub type_name: String,

    /// The message: '{"Deposit": {"cents": 5}}', '"Read"' or Read; - reads it from stdin
    pub message: String,

    #[command(flatten)]
    pub of: TenantArgs,
}

#[derive(Args)]
pub(super) struct MessageArgs {
    #[command(flatten)]
    pub actor: ActorArgs,

    /// The message: '{"Deposit": {"cents": 5}}', '"Read"' or Read; - reads it from stdin
    pub message: String,

    /// Make the command safe to repeat: the actor handles only the first message with this key
    #[arg(long, value_name = "TEXT", value_parser = crate::values::idempotency_key)]
    pub idempotency_key: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum HealthOf {
    Live,
    Ready,
    Devices,
    Cluster,
}

#[derive(Subcommand)]
pub(super) enum DeadLetterCommand {
    /// List dead letters, newest first
    List {
        #[command(flatten)]
        which: WhichLetters,

        /// The most to show
        #[arg(long, default_value_t = 20)]
        limit: u32,
    },

    /// Show a dead letter: its message, receiver and reason, and any device hosts that it crashed
    Show { number: u64 },

    /// Resend dead letters, oldest first; each is kept until its device accepts it
    ///
    /// Letters are resent as tells, because no client waits for a reply any more. A message that was quarantined for
    /// crashing device hosts is run again.
    Retry(LetterArgs),

    /// Delete dead letters
    Drop(LetterArgs),
}

#[derive(Args)]
pub(super) struct WhichLetters {
    /// Only messages to actors of this type
    #[arg(long = "type", value_name = "TYPE")]
    pub to_type: Option<String>,

    /// Only letters with this reason: poison, no_actor, …
    #[arg(long)]
    pub reason: Option<String>,

    /// Only faults whose cause begins with these words, such as ValueError
    #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub cause: Option<String>,
}

#[derive(Args)]
pub(super) struct LetterArgs {
    /// The letters' numbers: see `ringhold deadletter list`
    #[arg(value_name = "NUMBER")]
    pub numbers: Vec<u64>,

    #[command(flatten)]
    pub which: WhichLetters,

    /// All dead letters
    #[arg(long, conflicts_with = "numbers")]
    pub all: bool,

    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
}

#[derive(Subcommand)]
pub(super) enum StorageCommand {
    /// List the checkpoints
    List,

    /// Read every byte, and report damage and the resulting loss; the exit code is 1 if anything is damaged
    Verify,

    /// Show the contents of a checkpoint, or the state of one actor in it
    Show {
        /// The device's name: see `ringhold storage list`
        device: String,

        /// An actor's type, to show one actor
        #[arg(value_name = "TYPE", requires = "key")]
        type_name: Option<String>,

        /// The actor's key. If its type declares none: a number, a name of up to 8 bytes, or hash:TEXT for longer text; write
        /// number:N or name:TEXT if it is ambiguous
        key: Option<String>,

        /// Which checkpoint [default: the newest undamaged one]
        #[arg(long)]
        epoch: Option<u64>,

        #[command(flatten)]
        source: SourceArgs,
    },

    /// Merge each device's chain of changes into one full checkpoint, and remove obsolete checkpoints
    Compact {
        /// Only this device
        device: Option<String>,
    },

    /// Write each device's newest undamaged checkpoint to one file
    Export {
        /// A file that does not exist yet, or s3://BUCKET/KEY
        #[arg(value_parser = location())]
        file: Location,

        /// Only this device
        #[arg(long)]
        device: Option<String>,
    },

    /// Import checkpoints from a file, replacing all existing checkpoints of the same devices
    ///
    /// The data directory must be new, or belong to the node that exported the file. Replacing checkpoints asks for
    /// confirmation.
    Import {
        /// The file that `ringhold storage export` made, or s3://BUCKET/KEY
        #[arg(value_parser = location())]
        file: Location,

        /// Replace existing checkpoints without asking for confirmation
        #[arg(long)]
        yes: bool,
    },

    /// Let a device that waits for an in-sync replica continue from the best remaining one, which may lack committed
    /// data
    ///
    /// Run this on the machine of the waiting node, which may be running. The decision is used once, and expires after
    /// ten minutes. A running node has ten seconds to report the loss. Every node keeps its former copy in `set-aside/`.
    AcceptLoss {
        /// The device's number, as the node's log or `ringhold health` names it
        device: u16,

        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Subcommand)]
pub(super) enum ConfigCommand {
    /// Print a configuration file that documents every field and holds the defaults
    Default,

    /// Check a configuration file and list all errors
    Check {
        /// The file; - reads stdin [default: the file of --config, or the defaults on this machine]
        #[arg(value_parser = path())]
        file: Option<PathBuf>,

        #[command(flatten)]
        source: SourceArgs,
    },
}
