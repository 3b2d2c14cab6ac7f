//! `http`: runs the gateway.

use std::path::{Path, PathBuf};

use clap::Args;
use ringhold_http::{Gateway, Listen};
use ringhold_kernels::registry::Registry;
use serde_json::json;

use super::exit::{self, Failure};
use super::output::Output;
use super::signals::Signals;
use super::{Globals, actor, connect, values};
use crate::config::{Format, Level, Log, rule};
use crate::runtime::logs;

#[derive(Args)]
pub struct Options {
    /// Where to listen: a loopback address, or unix:PATH for a socket that only this user can open; port 0 picks a free port
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:7481", value_parser = listen)]
    listen: Listen,

    /// The most open connections, including streams; further ones are answered with 503
    #[arg(long, value_name = "COUNT", default_value_t = 256, value_parser = clap::value_parser!(u16).range(1..))]
    max_connections: u16,

    /// The directory for backups and certificates that are created in the console
    #[arg(long, value_name = "DIR", default_value = "ringhold-files", value_parser = values::path())]
    files: PathBuf,
}

/// Parses an address, but rejects a leading `~` that the shell has not expanded.
fn listen(text: &str) -> Result<Listen, String> {
    let fix = text.strip_prefix("unix:").and_then(|path| rule::in_home(Path::new(path), |path| format!("unix:{path}")));
    fix.map_or_else(|| Listen::parse(text), Err)
}

pub fn run(options: &Options, globals: &Globals, registry: Registry, output: Output) -> Result<u8, Failure> {
    let level = if globals.verbose == 0 { Level::Warn } else { logs::level_of_client(globals.verbose) };
    logs::start(&Log { level, format: Format::Text });
    let options = ringhold_http::Options {
        listen: options.listen.clone(),
        max_connections: options.max_connections,
        files: options.files.clone(),
        client: connect::options(globals)?,
        type_version: Box::new(move |of| actor::version(of, &registry)),
    };
    connect::runtime()?.block_on(async {
        let mut signals = Signals::new()?;
        let gateway = tokio::select! {
            gateway = Gateway::start(options) => gateway?,
            _ = signals.next() => return Ok(exit::OK),
        };
        let address = gateway.address();
        output.result(json!({"listening": address.to_string(), "url": address.url()}), || {
            let url = address.url();
            let (socket, console) = match &address {
                Listen::Tcp(_) => (String::new(), format!("The console is at {url}/\n")),
                Listen::Unix(path) => (format!("--unix-socket {path:?} "), String::new()),
            };
            format!("listening at {address}; Ctrl-C stops it. Try: curl {socket}{url}/actors\n{console}")
        });
        tokio::select! {
            never = gateway.serve() => match never {},
            _ = signals.next() => {}
        }
        tokio::select! {
            stopped = gateway.stop() => Ok(stopped.map(|()| exit::OK)?),
            _ = signals.next() => Err(Failure::new(exit::FAILED, "stopped at once: open requests were not answered")),
        }
    })
}
