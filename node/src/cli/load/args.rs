//! The arguments for loading a file. The doc comments here are the text of `--help` and of the manual pages.

use std::path::PathBuf;

use clap::Args;

use crate::load::options::FileArgs;
use crate::values::{idempotency_key, path, producer_name};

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

    /// The actors' tenant, if not your own: see `ringhold cluster tenant`
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<String>,

    /// Make the command safe to repeat: the actor handles only the first message with this key
    #[arg(long, value_name = "TEXT", value_parser = idempotency_key, conflicts_with = "file")]
    pub idempotency_key: Option<String>,

    /// For a file: remember the progress under this name, so that running the command again continues the load
    #[arg(long, value_name = "NAME", value_parser = producer_name)]
    pub producer: Option<String>,

    /// With --producer: the file is no longer being written, so load its last line even if no line break ends it
    #[arg(long, requires = "producer")]
    pub complete: bool,

    /// With --producer: continue although `cluster restore --type` has undone some of the loaded rows
    #[arg(long, requires = "producer")]
    pub after_restore: bool,

    #[command(flatten)]
    pub read: FileArgs,
}
