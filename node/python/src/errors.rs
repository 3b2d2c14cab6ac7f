//! Converts the client's errors into the exceptions of `ringhold/errors.py`. The table of [`Code`]s chooses the class.

use pyo3::prelude::*;
use ringhold_client::client::text::detail_fields;
use ringhold_client::client::{self, AskError, Code, Detail, TableError};
use ringhold_wire::wire::Refused;

mod class {
    pyo3::import_exception!(ringhold.errors, Error);
    pyo3::import_exception!(ringhold.errors, UnknownType);
    pyo3::import_exception!(ringhold.errors, MessageError);
    pyo3::import_exception!(ringhold.errors, Deadline);
}

const CLOSED: &str = "the cluster was closed: connect again, or after `deploy`, get a new handle";

/// Creates the exception of a code, with the attributes `code` and `retry_safe`.
pub fn coded(py: Python<'_>, code: Code, text: String) -> PyErr {
    let create = || -> PyResult<PyErr> {
        let exception = py.import("ringhold.errors")?.getattr(code.python_exception())?.call1((text,))?;
        exception.setattr("code", code.name())?;
        exception.setattr("retry_safe", code.is_retry_safe())?;
        Ok(PyErr::from_value(exception))
    };
    create().unwrap_or_else(|failure| failure)
}

/// Creates an error of the package itself, which has no code.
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
    class::Error::new_err(CLOSED)
}

pub fn forked() -> PyErr {
    class::Error::new_err("this connection was made before a fork, and is the parent's: connect in the child")
}

pub fn of_client(py: Python<'_>, error: &client::Error) -> PyErr {
    let text = match error {
        client::Error::Closed => CLOSED.into(),
        // The client's own message advises a rebuild, but this package learns its schemas from the node.
        client::Error::Refused { address, refused: Refused::Layout(changed) } => {
            let names: Vec<&str> = changed.iter().map(|changed| changed.name.as_str()).collect();
            format!(
                "the node at {address} has another version of `{}` than this client learned, and cannot convert between \
                 them: connect again",
                names.join("`, `")
            )
        }
        error => error.to_string(),
    };
    coded(py, error.code(), text)
}

pub fn of_ask(py: Python<'_>, error: &AskError) -> PyErr {
    match error {
        AskError::NotSent(error) => of_client(py, error),
        _ => with_detail(py, coded(py, error.code(), error.to_string()), &error.detail())
            .unwrap_or_else(|failure| failure),
    }
}

fn with_detail(py: Python<'_>, exception: PyErr, detail: &Detail) -> PyResult<PyErr> {
    for (name, value) in detail_fields(detail) {
        match value.as_u64() {
            Some(number) => exception.value(py).setattr(name, number)?,
            None => exception.value(py).setattr(name, value.as_str())?,
        }
    }
    Ok(exception)
}

pub fn of_table(py: Python<'_>, error: &TableError) -> PyErr {
    match error {
        TableError::Client(error) => of_client(py, error),
        _ => coded(py, error.code(), error.to_string()),
    }
}
