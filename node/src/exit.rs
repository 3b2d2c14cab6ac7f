//! The exit codes of commands.

use crate::client::dynamic::BadMessage;
use crate::client::text::{detail_fields, explain, explain_ask};
use crate::client::{self, AskError, Code};

pub const OK: u8 = 0;
pub const FAILED: u8 = 1;
pub const USAGE: u8 = 2;
pub const UNREACHABLE: u8 = 3;
pub const REFUSED: u8 = 4;
pub const ACTOR: u8 = 5;
pub const DEADLINE: u8 = 6;

pub const HELP: &str = "Exit codes:
  0  success
  1  any other failure, including: demo found a difference; storage verify found damage;
     storage export or import left data out; actor list or count could not read all actors;
     health answered no; deadletter left some letters; cluster rebalance is incomplete
  2  invalid arguments, message, configuration or source file; gpu-check measured nothing
  3  no node answers, or the node cannot serve yet: try again
  4  the node and this client refuse each other: certificate, version or layout of an actor type
  5  the actor faulted, gave no reply or does not exist, or its device failed
  6  no reply came before the deadline";

/// Why a command failed.
#[derive(Debug)]
pub struct Failure {
    /// The exit code.
    pub code: u8,
    /// The error code, if the failure comes from the cluster or its client.
    pub cause: Option<Code>,
    /// The operation that failed, the cause, and the remedy.
    pub message: String,
    /// Details for programs.
    pub details: Option<serde_json::Value>,
}

impl Failure {
    pub fn new(code: u8, message: impl Into<String>) -> Failure {
        Failure { code, cause: None, message: message.into(), details: None }
    }

    /// Creates a failure with the exit code that belongs to an error code.
    pub fn coded(cause: Code, message: impl Into<String>) -> Failure {
        Failure { cause: Some(cause), ..Failure::new(cause.exit_code(), message) }
    }

    pub fn usage(message: impl Into<String>) -> Failure {
        Failure::new(USAGE, message)
    }

    /// Adds a line that describes the consequences or the remedy.
    pub fn and(mut self, line: &str) -> Failure {
        if !line.is_empty() {
            self.message = format!("{}\n{line}", self.message);
        }
        self
    }

    /// Returns the code as a word, for programs.
    pub fn kind(&self) -> &'static str {
        match self.code {
            USAGE => "usage",
            UNREACHABLE => "unreachable",
            REFUSED => "refused",
            ACTOR => "actor",
            DEADLINE => "deadline",
            _ => "failed",
        }
    }
}

impl From<client::Error> for Failure {
    fn from(error: client::Error) -> Failure {
        Failure::coded(error.code(), explain(&error))
    }
}

impl From<AskError> for Failure {
    fn from(error: AskError) -> Failure {
        Failure {
            details: Some(detail_fields(&error.detail()).into()),
            ..Failure::coded(error.code(), explain_ask(&error))
        }
    }
}

impl From<BadMessage> for Failure {
    fn from(BadMessage { text, details }: BadMessage) -> Failure {
        Failure { details: Some(details), ..Failure::coded(Code::InvalidArgument, text) }
    }
}

impl From<crate::config::Error> for Failure {
    fn from(error: crate::config::Error) -> Failure {
        let details = match &error {
            crate::config::Error::Invalid(invalid) => Some(serde_json::json!({"problems": invalid.problems})),
            _ => None,
        };
        Failure { details, ..Failure::usage(error.to_string()) }
    }
}
