//! The arguments of the commands about many actors. The doc comments here are the text of `--help` and of the manual pages.

use std::path::PathBuf;

use clap::{ArgGroup, Args, ValueEnum};
use ringhold_table::CsvText;

use crate::cli::TenantArgs;
use crate::client::Start;
use crate::config::Location;
use crate::load::options::FileArgs;
use crate::values::{location, path};

#[derive(Args)]
pub struct FilterArgs {
    /// Only the actors that match: 'balance < 0 and not frozen'; `ringhold actor types TYPE` shows the fields
    #[arg(long = "where", value_name = "FILTER", allow_hyphen_values = true)]
    pub filter: Option<String>,
}

/// Some actors of one type.
#[derive(Args)]
pub struct WhichActors {
    /// The actors' type: see `ringhold actor types`
    #[arg(value_name = "TYPE")]
    pub type_name: String,

    #[command(flatten)]
    pub only: FilterArgs,

    /// The actors' tenant, if not your own: see `ringhold cluster tenant`
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// For people
    Table,
    /// Comma-separated values, with a header
    Csv,
    /// A JSON object on each line
    Jsonl,
}

#[derive(Args)]
pub struct CsvArgs {
    /// In CSV: begin with a byte-order mark, which Excel needs to read UTF-8
    #[arg(long)]
    pub bom: bool,

    /// In CSV: put no apostrophe before text that a spreadsheet would take for a formula, such as +4915
    #[arg(long)]
    pub no_escape: bool,
}

impl CsvArgs {
    pub fn text(&self) -> CsvText {
        if self.no_escape { CsvText::Unchanged } else { CsvText::Escaped }
    }
}

#[derive(Args)]
pub struct ListArgs {
    #[command(flatten)]
    pub which: WhichActors,

    /// The order: balance, or 'balance desc, _name' [default: _key in a table, none in other formats]
    #[arg(long, value_name = "COLUMNS", allow_hyphen_values = true)]
    pub sort: Option<String>,

    /// The most rows [default: 100 in a table, all in other formats]
    #[arg(long, value_name = "COUNT", value_parser = limit)]
    pub limit: Option<u64>,

    /// The columns to show, separated by commas: fields of the state, _key, _name, _form, _handled, _faults, _shard
    #[arg(long, value_name = "COLUMNS")]
    pub columns: Option<String>,

    /// The output format [default: table]
    #[arg(long, value_enum)]
    pub format: Option<Format>,

    #[command(flatten)]
    pub csv: CsvArgs,

    /// If a node is down, print the actors of the other nodes; the exit code is still 1
    #[arg(long)]
    pub partial: bool,
}

fn limit(text: &str) -> Result<u64, &'static str> {
    text.parse().ok().filter(|rows| *rows > 0).ok_or("write a whole number, 1 or more; --format csv prints all actors")
}

#[derive(Args)]
pub struct CountArgs {
    #[command(flatten)]
    pub which: WhichActors,

    /// If a node is down, count the actors of the other nodes; the exit code is still 1
    #[arg(long)]
    pub partial: bool,
}

#[derive(Args)]
pub struct ChangesArgs {
    #[command(flatten)]
    pub which: WhichActors,

    /// The columns to show beside the key, separated by commas: fields of the state, _handled, _faults, _shard
    #[arg(long, value_name = "COLUMNS")]
    pub columns: Option<String>,

    /// Also print the key of each actor that has changed and does not match
    #[arg(long, requires = "filter")]
    pub unmatched: bool,

    /// Where to begin, unless --cursor has a cursor: now, all (with the current state of all actors), or a printed
    /// cursor [default: now]
    #[arg(long, value_name = "START", value_parser = start)]
    pub start: Option<Start>,

    /// The same as --start all
    #[arg(long, conflicts_with = "start")]
    pub all: bool,

    /// Resume from the cursor in this file, if it exists, and advance it as the output is read
    #[arg(long, value_name = "FILE", value_parser = path())]
    pub cursor: Option<PathBuf>,

    /// Print cursors between the changes, for a reader that stores them with its data and resumes with --start
    #[arg(long)]
    pub print_cursors: bool,

    /// The output format [default: table, or jsonl with --json]
    #[arg(long, value_enum)]
    pub format: Option<Format>,

    #[command(flatten)]
    pub csv: CsvArgs,
}

fn start(text: &str) -> Result<Start, String> {
    text.parse().map_err(|why| format!("{why}. Write now, all, or a cursor"))
}

#[derive(Args)]
pub struct ExportArgs {
    /// The actors' type [default: all types of the tenant]
    #[arg(value_name = "TYPE")]
    pub type_name: Option<String>,

    #[command(flatten)]
    pub only: FilterArgs,

    /// The actors' tenant, if not your own: see `ringhold cluster tenant`
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<String>,

    /// A new or empty directory, or s3://BUCKET/PREFIX
    #[arg(long, value_name = "DIR", value_parser = location())]
    pub out: Location,
}

#[derive(Args)]
pub struct ImportArgs {
    /// The directory that `ringhold actor export` made, s3://BUCKET/PREFIX, or a file of CSV or JSON lines (- reads stdin)
    #[arg(value_name = "SOURCE", value_parser = location())]
    pub folder: Location,

    /// Only the actors of this type; for a file, the type of its rows
    #[arg(long = "type", value_name = "TYPE")]
    pub type_name: Option<String>,

    /// The tenant that receives the actors [default: the tenant of the export, or your own for a file]
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<String>,

    /// Replace the state of existing actors; by default they are kept
    #[arg(long)]
    pub replace: bool,

    #[command(flatten)]
    pub read: FileArgs,

    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
}

#[derive(Args)]
#[command(group(ArgGroup::new("which").args(["key", "filter", "all"]).required(true)))]
#[command(override_usage = "ringhold actor delete [OPTIONS] <TYPE> <KEY>
       ringhold actor delete [OPTIONS] <TYPE> --where <FILTER>
       ringhold actor delete [OPTIONS] <TYPE> --all
       ringhold actor delete [OPTIONS] --tenant <NAME> --all")]
pub struct DeleteArgs {
    /// The actors' type: see `ringhold actor types`
    #[arg(value_name = "TYPE")]
    pub type_name: Option<String>,

    /// One actor's key. If its type declares none: a number, a name of up to 8 bytes, or hash:TEXT for longer text; write
    /// number:N or name:TEXT if it is ambiguous
    pub key: Option<String>,

    #[command(flatten)]
    pub only: FilterArgs,

    /// All actors of the type; with --tenant and no type, all of that tenant
    #[arg(long)]
    pub all: bool,

    #[command(flatten)]
    pub of: TenantArgs,

    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
}

/// The actors to restore into a running cluster.
#[derive(Args)]
pub struct RestoreArgs {
    /// Restore only the actors of this type, into the running cluster
    #[arg(long = "type", value_name = "TYPE")]
    pub type_name: Option<String>,

    /// With --type: only the actors that match, as they are in the backup
    #[arg(long = "where", value_name = "FILTER", allow_hyphen_values = true, requires = "type_name")]
    pub filter: Option<String>,

    /// With --type: the actors' tenant, if not your own
    #[arg(long, value_name = "NAME", requires = "type_name")]
    pub tenant: Option<String>,

    /// With --type: restore the actors without their timers
    #[arg(long, requires = "type_name")]
    pub drop_timers: bool,

    /// With --type: do not ask for confirmation
    #[arg(long, requires = "type_name")]
    pub yes: bool,
}
