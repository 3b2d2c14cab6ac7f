//! Turns the client's errors into the exceptions of `ringhold/errors.py`.

use pyo3::prelude::*;
use ringhold_client::client::{self, AskError, Reason, TableError};
use ringhold_wire::wire::Refused;

mod class {
    pyo3::import_exception!(ringhold.errors, Error);
    pyo3::import_exception!(ringhold.errors, UnknownType);
    pyo3::import_exception!(ringhold.errors, MessageError);
    pyo3::import_exception!(ringhold.errors, Denied);
    pyo3::import_exception!(ringhold.errors, Fault);
    pyo3::import_exception!(ringhold.errors, NoActor);
    pyo3::import_exception!(ringhold.errors, Overloaded);
    pyo3::import_exception!(ringhold.errors, Unreachable);
    pyo3::import_exception!(ringhold.errors, Deadline);
}

pub fn error(_: Python<'_>, text: String) -> PyErr {
    class::Error::new_err(text)
}

pub fn message_error(_: Python<'_>, text: String, path: &str, row: Option<usize>, expected: &str) -> PyErr {
    class::MessageError::new_err((text, path.to_owned(), row, expected.to_owned()))
}

pub fn unknown_type(text: String) -> PyErr {
    class::UnknownType::new_err(text)
}

pub fn deadline(text: String) -> PyErr {
    class::Deadline::new_err(text)
}

pub fn closed() -> PyErr {
    class::Error::new_err("the cluster was closed: connect again")
}

pub fn forked() -> PyErr {
    class::Error::new_err("this connection was made before a fork, and is the parent's: connect in the child")
}

pub fn of_client(py: Python<'_>, error: &client::Error) -> PyErr {
    use client::Error::*;
    let text = error.to_string();
    match error {
        Unreachable { .. } | NoneAnswers { .. } | Resolve { .. } | ConnectionLost { .. } | Stuck { .. } => {
            class::Unreachable::new_err(text)
        }
        Refused { address, refused } => of_refusal(address, refused, text),
        CertificateRequired { .. } | CertificateRefused { .. } | ForeignNode { .. } => class::Denied::new_err(text),
        UnknownType { .. } => unknown_type(text),
        TooLarge { .. } => message_error(py, text, "", None, ""),
        Failed(failed) => of_reason(failed.reason(), text),
        Timeout { .. } => deadline(text),
        Closed => closed(),
        NoAddress | Setup(_) | NotRinghold { .. } | NotRegistered { .. } | Protocol { .. } => {
            class::Error::new_err(text)
        }
    }
}

pub fn of_ask(py: Python<'_>, error: &AskError) -> PyErr {
    match error {
        AskError::NotSent(error) => of_client(py, error),
        _ => of_reason(error.reason(), error.to_string()),
    }
}

pub fn of_table(py: Python<'_>, error: &TableError) -> PyErr {
    match error {
        TableError::Client(error) => of_client(py, error),
        TableError::Query(_) => message_error(py, error.to_string(), "", None, ""),
        TableError::Incomplete(_) | TableError::Cursor(_) => class::Error::new_err(error.to_string()),
    }
}

fn of_refusal(address: &str, refused: &Refused, text: String) -> PyErr {
    match refused {
        Refused::TooManySessions { .. } | Refused::Overloaded(_) => class::Overloaded::new_err(text),
        Refused::Stopping | Refused::Starting(_) | Refused::OtherNode { .. } => class::Unreachable::new_err(text),
        Refused::Token | Refused::Certificate(_) => class::Denied::new_err(text),
        Refused::Layout(changed) => {
            let names: Vec<&str> = changed.iter().map(|changed| changed.name.as_str()).collect();
            class::Error::new_err(format!(
                "the node at {address} has another version of `{}` than this client learned, and cannot convert between \
                 them: connect again",
                names.join("`, `")
            ))
        }
        _ => class::Error::new_err(text),
    }
}

fn of_reason(reason: Option<Reason>, text: String) -> PyErr {
    use Reason::*;
    // A node refuses a role in words alone.
    if text.contains(" needs the role `") {
        return class::Denied::new_err(text);
    }
    let Some(reason) = reason else { return class::Error::new_err(text) };
    match reason {
        FaultDivisionByZero | FaultIndexOutOfBounds | FaultClampBounds | NoReply | Poison => {
            class::Fault::new_err(text)
        }
        Rejected | DroppedOldest | DroppedNewest | OutOfMemory | Overloaded | OverQuota => {
            class::Overloaded::new_err(text)
        }
        ConnectionLost | Stopping | Unreachable | NoDevice => class::Unreachable::new_err(text),
        Malformed | TooLarge | WrongType => class::MessageError::new_err(text),
        UnknownType => unknown_type(text),
        DeadlineExceeded => deadline(text),
        NoActor => class::NoActor::new_err(text),
        StateLost | Stopped => class::Error::new_err(text),
    }
}
