//! The native part of the Python package `ringhold`. Users see only the classes in `ringhold/`, which wrap it.
//!
//! Read [`call::Call`] first: everything that waits is one.

mod admin;
mod batch;
mod call;
mod client;
mod consumer;
mod deploy;
mod errors;
mod poller;
mod process;
mod producer;
mod session;
mod table;
mod values;

use pyo3::prelude::*;

#[pymodule]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add("__version__", env!("CARGO_PKG_VERSION"))?;
    module.add("FAILED_AT_EXIT", session::FAILED_AT_EXIT)?;
    batch::register(module)?;
    module.add_class::<admin::Admin>()?;
    module.add_class::<call::Call>()?;
    module.add_class::<client::ActorType>()?;
    module.add_class::<client::Connection>()?;
    module.add_class::<consumer::Consumer>()?;
    module.add_class::<consumer::EventBatch>()?;
    module.add_class::<poller::Poller>()?;
    module.add_class::<producer::Producer>()?;
    module.add_class::<values::keys::Key>()?;
    module.add_function(wrap_pyfunction!(client::connect, module)?)?;
    module.add_function(wrap_pyfunction!(session::fail_at_exit, module)?)?;
    module.add_function(wrap_pyfunction!(session::flush_all, module)?)?;
    module.add_function(wrap_pyfunction!(values::hashed, module)?)?;
    module.add_function(wrap_pyfunction!(values::key_name, module)?)?;
    module.add_function(wrap_pyfunction!(values::key_number, module)?)?;
    module.add_function(wrap_pyfunction!(values::scalars::decimals, module)?)?;
    table::register(module)?;
    Ok(())
}
