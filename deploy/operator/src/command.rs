//! Controls a cluster through the `ringhold` command, whose JSON output and exit codes are stable across releases.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::process::Command;
use tokio::time::timeout;

/// The timeout for any command. It is long because shards may have to move.
const LIMIT: Duration = Duration::from_secs(300);
/// The exit code for invalid arguments or an invalid configuration.
const USAGE: i32 = 2;

/// The `ringhold` program, and its settings for reaching a cluster.
#[derive(Clone, Debug)]
pub struct Ringhold {
    pub program: PathBuf,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot run {}: {why}. Name the program with --ringhold", program.display())]
    Run { program: PathBuf, why: io::Error },
    /// The command failed. The message is human-readable.
    #[error("{message}")]
    Failed { code: i32, cause: Option<String>, message: String },
    #[error("`ringhold {command}` did not finish within {} s", LIMIT.as_secs())]
    TooSlow { command: String },
    #[error("`ringhold {command}` printed unexpected output: {text}")]
    Unexpected { command: String, text: String },
}

impl Error {
    /// Returns whether the user's configuration is invalid.
    pub fn is_usage(&self) -> bool {
        matches!(self, Error::Failed { code: USAGE, .. })
    }

    /// Returns whether the node runs a release with another protocol than the command.
    pub fn is_incompatible(&self) -> bool {
        matches!(self, Error::Failed { cause: Some(cause), .. } if cause == "incompatible")
    }
}

impl Ringhold {
    /// Runs a command to completion, and returns its parsed output. Partial success is not an error.
    pub async fn run<T: DeserializeOwned>(&self, folder: &Path, args: &[&str]) -> Result<T, Error> {
        let command = args.join(" ");
        let mut process = Command::new(&self.program);
        process.arg("--json").args(args).current_dir(folder).kill_on_drop(true);
        let output = timeout(LIMIT, process.output()).await.map_err(|_| Error::TooSlow { command: command.clone() })?;
        let output = output.map_err(|why| Error::Run { program: self.program.clone(), why })?;
        let text = String::from_utf8_lossy(&output.stdout);
        let unexpected = || Error::Unexpected {
            command: command.clone(),
            text: format!("{text}{}", String::from_utf8_lossy(&output.stderr)).chars().take(500).collect(),
        };
        let value: Value = serde_json::from_str(&text).map_err(|_| unexpected())?;
        match value["error"]["message"].as_str() {
            Some(message) => {
                let cause = value["error"]["code"].as_str().map(String::from);
                Err(Error::Failed {
                    code: output.status.code().unwrap_or_default(),
                    cause,
                    message: message.to_owned(),
                })
            }
            None => serde_json::from_value(value).map_err(|_| unexpected()),
        }
    }
}
