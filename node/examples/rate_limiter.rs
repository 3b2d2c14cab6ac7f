//! A rate limiter behind a web server: one actor for each API key. See docs/rate-limiter.md.
//!
//! `cargo run --example rate_limiter`

use std::convert::Infallible;
use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::RETRY_AFTER;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use ringhold::client::{Client, Options};
use ringhold::config::{Config, Device, DeviceKind, Devices, Host};
use ringhold::node::{Environment, Node};
use ringhold::{Key, Registry};
use tokio::net::TcpListener;

/// A token bucket. It keeps only when it will be full again, so a new actor, whose state is zero, has a full one.
#[ringhold::actor]
pub mod bucket {
    pub struct State {
        pub full_at_us: u64,
    }

    /// A bucket holds `burst` tokens, and gains one every `every_us`.
    pub struct Limit {
        pub burst: u64,
        pub every_us: u64,
    }

    pub enum Message {
        Take {
            limit: Limit,
        },
        /// Ends the actor if its bucket is full, so that keys that are no longer used take no memory.
        Expire,
    }

    pub enum Reply {
        Taken { left: u64 },
        Empty { wait_us: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let filling_us = state.full_at_us.saturating_sub(ctx.now_us());
        match message {
            Message::Take { limit } => {
                let (needed_us, allowed_us) = (filling_us + limit.every_us, limit.burst * limit.every_us);
                if needed_us > allowed_us {
                    ctx.reply(Reply::Empty { wait_us: needed_us - allowed_us });
                    return;
                }
                if state.full_at_us == 0 {
                    ctx.send_after(needed_us, ctx.id(), Message::Expire);
                }
                state.full_at_us = ctx.now_us() + needed_us;
                ctx.reply(Reply::Taken { left: (allowed_us - needed_us) / limit.every_us });
            }
            Message::Expire if filling_us > 0 => ctx.send_after(filling_us, ctx.id(), Message::Expire),
            Message::Expire => ctx.stop(),
        }
    }
}

/// What all requests share. Clones of a client share its connections.
#[derive(Clone)]
struct Limiter {
    client: Client,
    limit: bucket::Limit,
    /// How long a request waits for its bucket.
    deadline: Duration,
}

impl Limiter {
    async fn respond(&self, request: &Request<Incoming>) -> Response<Full<Bytes>> {
        let Some(api_key) = request.headers().get("x-api-key").and_then(|key| key.to_str().ok()) else {
            return text(StatusCode::UNAUTHORIZED, "send the header X-Api-Key\n".into());
        };
        let take = bucket::Message::Take { limit: self.limit };
        match self.client.ask_with(Key::hashed(api_key), take, self.deadline).await {
            Ok(bucket::Reply::Taken { left }) => text(StatusCode::OK, format!("hello; {left} requests are left\n")),
            Ok(bucket::Reply::Empty { wait_us }) => {
                let mut response = text(StatusCode::TOO_MANY_REQUESTS, "too many requests\n".into());
                response.headers_mut().insert(RETRY_AFTER, wait_us.div_ceil(1_000_000).into());
                response
            }
            Err(error) => {
                eprintln!("error: {error}");
                text(StatusCode::SERVICE_UNAVAILABLE, "try again later\n".into())
            }
        }
    }

    /// Serves each connection in a task of its own.
    async fn serve(self, listener: TcpListener) -> std::io::Result<Infallible> {
        loop {
            let (stream, _) = listener.accept().await?;
            let limiter = self.clone();
            tokio::spawn(async move {
                let limiter = &limiter;
                let service = service_fn(|request| async move { Ok::<_, Infallible>(limiter.respond(&request).await) });
                // An error here concerns only this connection.
                let _ = http1::Builder::new()
                    .timer(TokioTimer::new())
                    .serve_connection(TokioIo::new(stream), service)
                    .await;
            });
        }
    }
}

fn text(status: StatusCode, text: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(text));
    *response.status_mut() = status;
    response
}

/// Starts a node in this process, which keeps nothing on the disk.
async fn start() -> Result<(Node, Client), Box<dyn Error>> {
    let device = Device { kind: DeviceKind::Cpu, host: Host::InProcess, workers: Some(1), ..Device::default() };
    let mut config = Config { devices: Devices(vec![device]), ..Config::default() };
    config.node.listen = "127.0.0.1:0".parse()?;
    let mut registry = Registry::new();
    registry.register_fast::<bucket::Actor>()?;
    let (environment, identity) = Environment::in_memory()?;
    let node = Node::start(&config, registry, environment).await?;
    let client = Client::connect(Options::new(node.address().to_string(), identity).with::<bucket::Actor>()).await?;
    Ok((node, client))
}

async fn run() -> Result<(), Box<dyn Error>> {
    let address = std::env::args().nth(1).unwrap_or("127.0.0.1:8080".into());
    let listener = TcpListener::bind(&address).await.map_err(|error| format!("cannot listen at {address}: {error}"))?;
    let (node, client) = start().await?;
    println!("try: curl -i -H 'X-Api-Key: alice' http://{}/", listener.local_addr()?);
    let limit = bucket::Limit { burst: 5, every_us: 2_000_000 };
    let limiter = Limiter { client: client.clone(), limit, deadline: Duration::from_millis(250) };
    tokio::select! {
        Err(error) = limiter.serve(listener) => return Err(format!("cannot accept connections: {error}").into()),
        why = node.failed() => return Err(format!("the node has failed: {why}").into()),
        stopped = tokio::signal::ctrl_c() => stopped?,
    }
    client.close().await?;
    node.drain().await;
    Ok(())
}

#[tokio::main]
async fn main() -> ExitCode {
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::task::JoinSet;

    use super::*;

    #[test]
    fn a_bucket_allows_what_a_plain_count_of_tokens_allows_and_ends_once_it_is_full() {
        let limit = bucket::Limit { burst: 5, every_us: 1_000 };
        let mut bucket = ringhold::testing::actor::<bucket::Actor>(1u64);
        // In thousandths of a token, of which each microsecond adds one.
        let mut tokens = 5_000;
        for request in 0..1_000 {
            let pause_us = if request % 100 == 99 { 9_000 } else { request * 37 % 1_100 };
            bucket.pass(Duration::from_micros(pause_us));
            tokens = (tokens + pause_us).min(5_000);
            let expected = if tokens >= 1_000 {
                tokens -= 1_000;
                bucket::Reply::Taken { left: tokens / 1_000 }
            } else {
                bucket::Reply::Empty { wait_us: 1_000 - tokens }
            };
            assert_eq!(bucket.ask(bucket::Message::Take { limit }), Some(expected), "request {request}");
        }
        bucket.pass(Duration::from_millis(5));
        assert_eq!(bucket.state.full_at_us, 0);
    }

    async fn get(server: SocketAddr, header: &str) -> String {
        let mut stream = tokio::net::TcpStream::connect(server).await.unwrap();
        let request = format!("GET / HTTP/1.1\r\nHost: test\r\nConnection: close\r\n{header}\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn of_many_requests_at_once_each_key_has_its_burst() {
        let (_node, client) = start().await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = listener.local_addr().unwrap();
        // No token is gained during the test.
        let limit = bucket::Limit { burst: 5, every_us: 3_600_000_000 };
        tokio::spawn(Limiter { client: client.clone(), limit, deadline: Duration::from_secs(60) }.serve(listener));

        for header in ["X-Api-Key: alice", "X-Api-Key: bob"] {
            let responses = (0..20).map(|_| get(server, header)).collect::<JoinSet<_>>().join_all().await;
            let count = |text| responses.iter().filter(|response| response.contains(text)).count();
            assert_eq!([count("200 OK"), count("429 Too Many Requests"), count("retry-after: ")], [5, 15, 15]);
        }
        assert!(get(server, "Accept: */*").await.starts_with("HTTP/1.1 401"));
        client.close().await.unwrap();
        assert!(get(server, "X-Api-Key: carol").await.starts_with("HTTP/1.1 503"));
    }
}
