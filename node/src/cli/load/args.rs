//! The arguments for loading a file. The doc comments here are the text of `--help` and of the manual pages.

use std::path::PathBuf;

use clap::Args;

use super::number::Mark;
use crate::cli::values::path;

#[derive(Args)]
#[command(override_usage = "ringhold actor tell [OPTIONS] <TYPE> <KEY> <MESSAGE>
       ringhold actor tell [OPTIONS] <TYPE> <MESSAGE> --file <FILE> --key <COLUMN>")]
pub struct TellArgs {
    /// The actor's type: see `ringhold actor types`
    #[arg(value_name = "TYPE")]
    pub type_name: String,

    /// The actor's key. With --file, the name of the message instead, such as Deposit
    #[arg(value_name = "KEY")]
    pub key_or_message: String,

    /// The message: '{"Deposit": {"cents": 5}}', '"Read"' or Read; - reads it from stdin
    #[arg(required_unless_present = "file", conflicts_with = "file")]
    pub message: Option<String>,

    /// Send a message for each row of this file of CSV or JSON lines; - reads stdin
    #[arg(long, value_name = "FILE", value_parser = path())]
    pub file: Option<PathBuf>,

    #[command(flatten)]
    pub read: FileArgs,
}

/// How the rows of a file are read.
#[derive(Args, Clone, Default, PartialEq)]
pub struct FileArgs {
    /// For a file: the column with the actors' keys [default: _key or _name, as `actor list` prints them]
    #[arg(long = "key", value_name = "COLUMN")]
    pub key_column: Option<String>,

    /// For a file: read a field from a column that has another name
    #[arg(long = "column", value_name = "FIELD=COLUMN", value_parser = renamed)]
    pub renamed: Vec<(String, String)>,

    /// For a file: do not read this column
    #[arg(long = "ignore", value_name = "COLUMN")]
    pub ignored: Vec<String>,

    /// For a file: the decimal separator [default: the one that the file's numbers show]
    #[arg(long, value_enum)]
    pub decimal: Option<Mark>,

    /// For a file: keep the apostrophe before text such as '+4915, which CSV uses to escape formulas
    #[arg(long)]
    pub no_escape: bool,

    /// For a file: check all rows, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

fn renamed(text: &str) -> Result<(String, String), &'static str> {
    let (field, column) = text.split_once('=').ok_or("write FIELD=COLUMN, as in cents=Amount")?;
    Ok((field.trim().into(), column.into()))
}
