//! `ringhold http`: serves the actors and tables of a cluster to the programs of this machine.
//!
//! It is a client like any other, with one certificate. Whoever reaches its socket acts with that certificate, so [`listen`] accepts
//! only local addresses and [`guard`] keeps web pages out. [`routes`] lists what is served. One thread runs the HTTP connections and
//! the client, so an ask is never handed from thread to thread.

mod actors;
mod batches;
mod body;
mod changes;
mod console;
mod error;
mod guard;
mod listen;
mod malformed;
mod openapi;
mod query;
mod routes;
mod server;
mod sse;
mod tables;
mod upstream;

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use ringhold_kernels::registry::Registry;
use serde_json::json;

use super::exit::{self, Failure};
use super::output::Output;
use super::signals::Signals;
use super::{Globals, connect, values};
use crate::config::{Format, Level, Log};
use crate::runtime::logs;
use console::Console;
use listen::{Listen, Listener};
use server::Server;
use upstream::{PROBE_LIMIT, Upstream};

#[derive(Args)]
pub struct Options {
    /// Where to listen: a loopback address, or unix:PATH for a socket that only this user can open; port 0 takes any free port
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:7481", value_parser = Listen::parse)]
    listen: Listen,

    /// How many connections may be open, streams included; further ones are answered with 503
    #[arg(long, value_name = "COUNT", default_value_t = 256, value_parser = clap::value_parser!(u16).range(1..))]
    max_connections: u16,

    /// The folder for the backups and certificates that are made in the console
    #[arg(long, value_name = "FOLDER", default_value = "ringhold-files", value_parser = values::path())]
    files: PathBuf,
}

pub fn run(options: &Options, globals: &Globals, registry: Registry, output: Output) -> Result<u8, Failure> {
    let level = if globals.verbose == 0 { Level::Warn } else { logs::level_of_client(globals.verbose) };
    logs::start(&Log { level, format: Format::Text });
    let name = format!("ringhold {} (http)", env!("CARGO_PKG_VERSION"));
    let client = crate::client::Options {
        name,
        connect_deadline: PROBE_LIMIT,
        reconnect_limit: None,
        ..connect::options(globals)?
    };
    let console = Console::new(client.clone(), globals, options.files.clone());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::new(exit::FAILED, format!("cannot start: {error}")))?;
    runtime.block_on(async {
        let mut signals = Signals::new()?;
        let listener = Listener::bind(&options.listen).await?;
        let upstream = tokio::select! {
            upstream = Upstream::start(client) => upstream.map_err(connect::failure)?,
            _ = signals.next() => return Ok(exit::OK),
        };
        let server = Arc::new(Server::new(upstream, console, registry, globals.deadline, options.max_connections));
        let address = listener.address();
        output.result(json!({"listening": address.to_string(), "url": address.url()}), || {
            let console = match address {
                Listen::Tcp(_) => format!("The console is at {}/\n", address.url()),
                Listen::Unix(_) => String::new(),
            };
            format!("listening at {address}; Ctrl-C ends it. Try: {}/actors\n{console}", address.curl())
        });
        tokio::select! {
            never = server.accept(&listener) => match never {},
            _ = signals.next() => drop(listener),
        }
        tokio::select! {
            stopped = server.stop() => stopped.map(|()| exit::OK),
            _ = signals.next() => Err(Failure::new(exit::FAILED, "stopped at once: open requests were not answered")),
        }
    })
}
