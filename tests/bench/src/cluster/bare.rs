//! A bare quinn stream between two processes.

use std::io::stdin;
use std::path::Path;
use std::process::Stdio;

use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{Files, Identity, Role};

use crate::harness::process::{Process, this_program};
use crate::harness::quic::{self, Bare, Windows};
use crate::harness::{Failure, on_this_thread};

/// The first argument of the server process. The second is the directory of its certificates.
pub const ROLE: &str = "bare-quinn";

/// Runs the server until its standard input is closed.
pub fn serve() -> Result<(), Failure> {
    let tls = std::env::args().nth(2).ok_or("the directory of the certificates is missing")?;
    let identity = Identity::load(Files::node(Path::new(&tls)), Role::Node, &RealNetwork)?;
    std::thread::spawn(|| {
        let _ = stdin().lines().count();
        std::process::exit(0);
    });
    on_this_thread(quic::serve(&identity, Windows::NodeToNode, |address| println!("{address}")))
}

/// Returns the times of asks in microseconds, and the messages per second of a stream. A tenth of each comes first, as a warm-up.
/// The client uses one thread, on which it is fastest.
pub fn turn(tls: &Path, asks: usize, messages: u64) -> Result<(Vec<f64>, f64), Failure> {
    let (_server, line) = Process::start_server(this_program(ROLE)?.arg(tls).stdin(Stdio::piped()))?;
    let address = line.trim().parse().map_err(|_| "the bare server did not start")?;
    let identity = Identity::load(Files::client(tls), Role::Client, &RealNetwork)?;
    on_this_thread(async {
        let mut bare = Bare::connect(address, &identity, Windows::NodeToNode).await?;
        bare.echoes(asks / 10).await?;
        let asks_us = bare.echoes(asks).await?;
        bare.stream(messages / 10).await?;
        Ok((asks_us, messages as f64 / bare.stream(messages).await?.as_secs_f64()))
    })
}
