//! `http`: runs the gateway.

mod token;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use ringhold_actor::registry::Registry;
use ringhold_http::{Gateway, HttpsFiles, Listen, Origin, PublicUrl};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;

use super::output::Output;
use super::signals::Signals;
use super::{Globals, actor, connect};
use crate::config::{Format, Level, Log, rule};
use crate::exit::{self, Failure};
use crate::values;
use ringhold_node::runtime::logs;

#[derive(Args)]
pub struct Options {
    #[command(subcommand)]
    command: Option<Command>,

    /// Where to listen: an address, or unix:PATH for a socket that only this user can open; port 0 picks a free port. Any address but loopback requires --login
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:7481", value_parser = listen)]
    listen: Listen,

    /// Require a bearer token for each request, and act with that token's tenant and role. Without it, only this user is served
    #[arg(long)]
    login: bool,

    /// Serve HTTPS with this certificate chain, in PEM; the file is read again when it changes
    #[arg(long, value_name = "FILE", requires = "https_key", value_parser = values::path())]
    https_certificate: Option<PathBuf>,

    /// The private key of --https-certificate, in PEM
    #[arg(long, value_name = "FILE", requires = "https_certificate", value_parser = values::path())]
    https_key: Option<PathBuf>,

    /// The URL under which a proxy serves the gateway, optionally with a path
    #[arg(long, value_name = "URL", value_parser = PublicUrl::parse)]
    public_url: Option<PublicUrl>,

    /// Let the web pages of this origin use the gateway (CORS); may be repeated
    #[arg(long, value_name = "ORIGIN", value_parser = Origin::parse)]
    allow_origin: Vec<Origin>,

    /// How long a connection stays open between requests
    #[arg(long, value_name = "TIME", default_value = "75s", value_parser = idle_timeout)]
    idle_timeout: Duration,

    /// The most open connections, including streams; further ones are answered with 503
    #[arg(long, value_name = "COUNT", default_value_t = 256, value_parser = clap::value_parser!(u16).range(1..))]
    max_connections: u16,

    /// The directory for backups and certificates that are created in the console
    #[arg(long, value_name = "DIR", default_value = "ringhold-files", value_parser = values::path())]
    files: PathBuf,
}

#[derive(Subcommand)]
enum Command {
    /// Create, list and revoke the tokens for --login
    #[command(subcommand)]
    Token(token::Command),
}

fn idle_timeout(text: &str) -> Result<Duration, String> {
    let timeout = values::time(text)?;
    if (1..=86_400).contains(&timeout.as_secs()) { Ok(timeout) } else { Err("write a time from 1s to 24h".into()) }
}

/// Parses an address, but rejects a leading `~` that the shell has not expanded.
fn listen(text: &str) -> Result<Listen, String> {
    let fix = text.strip_prefix("unix:").and_then(|path| rule::in_home(Path::new(path), |path| format!("unix:{path}")));
    fix.map_or_else(|| Listen::parse(text), Err)
}

pub fn run(options: &Options, globals: &Globals, registry: Registry, output: Output) -> Result<u8, Failure> {
    if let Some(Command::Token(command)) = &options.command {
        return token::run(command, globals, output);
    }
    let level = if globals.verbose == 0 { Level::Warn } else { logs::level_of_client(globals.verbose) };
    logs::start(&Log { level, format: Format::Text });
    // Each token has a socket for each node, so the usual limit of 1,024 files is too low.
    let files_max = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: files_max, maximum: files_max });
    let (login, https) = (options.login, options.https_certificate.clone().zip(options.https_key.clone()));
    let options = ringhold_http::Options {
        listen: options.listen.clone(),
        login,
        https: https.map(|(certificate, key)| HttpsFiles { certificate, key }),
        public_url: options.public_url.clone(),
        allowed_origins: options.allow_origin.clone(),
        idle_timeout: options.idle_timeout,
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
        let (address, url) = (gateway.address(), gateway.url());
        output.result(json!({"listening": address.to_string(), "url": url}), || {
            let token = if login { "-H @FILE " } else { "" };
            let (socket, console) = match &address {
                Listen::Tcp(_) => (String::new(), format!("The console is at {url}/\n")),
                Listen::Unix(path) => (format!("--unix-socket {path:?} "), String::new()),
            };
            let file = if login { ", where FILE contains `Authorization: Bearer TOKEN`" } else { "" };
            format!("listening at {address}; Ctrl-C stops it. Try: curl {token}{socket}{url}/actors{file}\n{console}")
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
