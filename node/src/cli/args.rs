//! The commands and their arguments. The doc comments here are the text of `--help` and of the manual pages.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args, Parser, Subcommand};
use clap_complete::Shell;

use super::tables::args::{ChangesArgs, CountArgs, DeleteArgs, ExportArgs, ImportArgs, ListArgs, RestoreArgs};
use super::values::{location, path, time};
use super::{certificate, cluster, exit, http, top};
use crate::config::{Location, rule};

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

    /// The node's data folder, which also has the certificates for clients on its machine [default: ringhold-data]
    #[arg(long, global = true, value_name = "FOLDER", value_parser = path())]
    pub data_dir: Option<PathBuf>,

    /// A folder with ca.pem, client.pem and client.key to talk to the node with [default: `tls` in the data folder]
    #[arg(long, global = true, value_name = "FOLDER", value_parser = path())]
    pub tls: Option<PathBuf>,

    /// A configuration file; without one every field has its default
    #[arg(long, global = true, value_name = "FILE", value_parser = path())]
    pub config: Option<PathBuf>,

    /// How long the command may wait for the node, at however many addresses: 500ms, 5s, 1m
    #[arg(long, global = true, value_name = "TIME", default_value = "5s", value_parser = time)]
    pub deadline: Duration,

    /// Log more; twice for everything
    #[arg(short, long, global = true, action = ArgAction::Count)]
    pub verbose: u8,
}

#[derive(Subcommand)]
pub(super) enum Command {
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

    /// Talk to actors; list, export, import and delete them
    #[command(subcommand)]
    Actor(ActorCommand),

    /// Serve actors and tables over HTTP to the programs of this machine, until SIGTERM or SIGINT
    ///
    /// Whoever reaches it acts with its certificate. /openapi.json describes the requests, and --deadline is how long each waits for
    /// the cluster. With --json, it prints one line on stdout with its address once it listens.
    Http(http::Options),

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
pub(super) enum NodeCommand {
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
pub(super) enum ClusterCommand {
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

    /// Back up the whole cluster, as it is at one moment, to a directory or to S3
    Backup {
        /// A directory that does not exist yet, or s3://BUCKET/PREFIX (with the usual AWS_* variables)
        #[arg(value_parser = location())]
        folder: Location,
    },

    /// Restore a backup into a data folder (--data-dir), as the first node of a new cluster; or, with --type, one
    /// actor type of it into the cluster that runs
    Restore {
        /// The directory of the backup, or s3://BUCKET/PREFIX
        #[arg(value_parser = location())]
        folder: Location,

        #[command(flatten)]
        part: RestoreArgs,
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

    /// List the actors of a type on all nodes, as they are at one moment
    List(ListArgs),

    /// Count the actors of a type on all nodes, at one moment
    Count(CountArgs),

    /// Print a line for each actor of a type that changes, until it is interrupted
    ///
    /// What happens to an actor between two checkpoints is one change.
    Changes(ChangesArgs),

    /// Write actors, as they are at one moment, to a folder on this machine
    Export(ExportArgs),

    /// Add the actors of an export to a cluster that runs
    ///
    /// It verifies the export, says what it would do, and asks.
    Import(ImportArgs),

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

    /// Stop one actor or many, and delete their state; the next message finds a new one
    ///
    /// With --where or --all it says how many there are, and asks.
    Delete(DeleteArgs),
}

#[derive(Args)]
pub(super) struct ActorArgs {
    /// The actor's type: see `ringhold actor types`
    #[arg(value_name = "TYPE")]
    pub type_name: String,

    /// The actor's key: a number, a name of up to 8 bytes, or hash:TEXT for longer text; number:N and name:TEXT if it
    /// could be either
    pub key: String,
}

#[derive(Args)]
pub(super) struct TenantArgs {
    /// The tenant whose actor it is, in place of your own: see `ringhold cluster tenant`
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<String>,
}

#[derive(Args)]
pub(super) struct StopArgs {
    #[command(flatten)]
    pub actor: ActorArgs,

    #[command(flatten)]
    pub of: TenantArgs,

    /// Do it without asking
    #[arg(long)]
    pub yes: bool,
}

#[derive(Args)]
pub(super) struct MessageArgs {
    #[command(flatten)]
    pub actor: ActorArgs,

    /// The message: '{"Deposit": {"cents": 5}}', '"Read"' or Read; - reads it from stdin
    pub message: String,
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
pub(super) struct WhichLetters {
    /// Only messages to actors of this type
    #[arg(long = "type", value_name = "TYPE")]
    pub to_type: Option<String>,

    /// Only those with this reason: poison, no_actor, …
    #[arg(long)]
    pub reason: Option<String>,
}

#[derive(Args)]
pub(super) struct LetterArgs {
    /// Their numbers: see `ringhold deadletter list`
    #[arg(value_name = "NUMBER")]
    pub numbers: Vec<u64>,

    #[command(flatten)]
    pub which: WhichLetters,

    /// All of them
    #[arg(long, conflicts_with = "numbers")]
    pub all: bool,

    /// Do it without asking
    #[arg(long)]
    pub yes: bool,
}

#[derive(Subcommand)]
pub(super) enum StorageCommand {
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
        /// A file that does not exist yet, or s3://BUCKET/KEY
        #[arg(value_parser = location())]
        file: Location,

        /// Only this device's
        #[arg(long)]
        device: Option<String>,
    },

    /// Import checkpoints from a file, in place of all existing ones of the same devices
    ///
    /// The folder must belong to the node that exported them, or be new. It asks before it replaces anything.
    Import {
        /// The file that `ringhold storage export` made, or s3://BUCKET/KEY
        #[arg(value_parser = location())]
        file: Location,

        /// Replace what is there without asking
        #[arg(long)]
        yes: bool,
    },

    /// Let a device that waits for a good copy continue from the best copy that is left, which may lack committed data
    ///
    /// Run it on the machine of the node that waits. The node may be running. The decision is used once, and expires after ten minutes.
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
        /// The file; - reads stdin [default: that of --config, or the defaults on this machine]
        #[arg(value_parser = path())]
        file: Option<PathBuf>,
    },
}
