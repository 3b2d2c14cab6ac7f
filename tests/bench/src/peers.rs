//! The Rust programs that `tests/python/bench.py` measures the Python package and `ringhold http` against.

use std::path::PathBuf;
use std::time::Instant;

use clap::{Args, Subcommand};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{HeaderName, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::TokioIo;
use ringhold::client::{Client, Options};
use ringhold::shipped::account;
use tokio::net::TcpListener;

use crate::harness::Failure;

#[derive(Subcommand)]
pub enum Peer {
    /// Tell deposits with the typed client: for each number of seconds on stdin, print their number and duration
    Tell(Deposits),
    /// Print a free address on loopback, and answer every HTTP request there with the same reply
    Http(Reply),
}

#[derive(Args)]
pub struct Deposits {
    address: String,
    data_dir: PathBuf,
    first_key: u64,
    actors: u64,
    /// How many messages are told between two readings of the clock
    batch: u64,
}

#[derive(Args)]
pub struct Reply {
    body: String,
    /// Each as NAME:VALUE
    headers: Vec<String>,
}

pub async fn run(peer: Peer) -> Result<(), Failure> {
    match peer {
        Peer::Tell(deposits) => tell(deposits).await,
        Peer::Http(reply) => serve(reply).await,
    }
}

async fn tell(Deposits { address, data_dir, first_key, actors, batch }: Deposits) -> Result<(), Failure> {
    let client = Client::connect(Options::from_data_dir(&address, data_dir)?.with::<account::Actor>()).await?;
    // The bench gives `tell_many` the same rows, and checks the balances that follow from them.
    let rows: Vec<(u64, i64)> = (0..batch).map(|row| (first_key + row % actors, 1 + row as i64 % 100)).collect();
    // Waiting for stdin on this thread would leave the connection unattended between turns.
    while let Some(line) = tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await? {
        let seconds: f64 = line?.parse()?;
        let (started, mut told) = (Instant::now(), 0);
        while told == 0 || started.elapsed().as_secs_f64() < seconds {
            for &(key, cents) in &rows {
                client.tell(key, account::Message::Deposit { cents }).await?;
            }
            told += batch;
        }
        client.flush().await?;
        println!("{told} {}", started.elapsed().as_secs_f64());
    }
    Ok(client.close().await?)
}

async fn serve(reply: Reply) -> Result<(), Failure> {
    let mut headers = HeaderMap::new();
    for header in &reply.headers {
        let (name, value) = header.split_once(':').ok_or_else(|| format!("write `{header}` as NAME:VALUE"))?;
        headers.append(HeaderName::try_from(name)?, HeaderValue::try_from(value)?);
    }
    let (headers, body): (&HeaderMap, &str) = (Box::leak(Box::new(headers)), reply.body.leak());
    let answer = move |request: Request<Incoming>| async move {
        request.into_body().collect().await?;
        let mut response = Response::new(Full::new(Bytes::from_static(body.as_bytes())));
        *response.headers_mut() = headers.clone();
        Ok::<_, hyper::Error>(response)
    };

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?);
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(answer)));
    }
}
