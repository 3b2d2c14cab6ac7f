//! How a client connects: it tries several addresses, sends its hello and opens its lane.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use quinn::{ConnectError, Connection, ConnectionError, Endpoint, RecvStream, SendStream, TransportErrorCode};
use ringhold_wire::network::BoxFuture;
use ringhold_wire::tls::{self, NODE_NAME};
use ringhold_wire::transport::{self, Lost};
use ringhold_wire::wire::{
    self, Close, ControlError, Greeting, Hello, Lane, Preamble, Protocol, Refused, StreamKind, Welcome,
};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::visited::{REVOKED, Visited};
use super::{Error, Options};

/// How long a node may take to answer a hello on an existing connection: longer than it waits to learn the shard
/// owners. The limit keeps the client from waiting for a node that has died.
const REUSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection with its streams.
pub(super) struct Connected {
    pub connection: Connection,
    pub endpoint: Endpoint,
    pub address: String,
    pub welcome: Welcome,
    /// Kept open for as long as the session.
    pub control: (SendStream, RecvStream),
    pub lane: (SendStream, RecvStream),
}

/// Why no address worked.
pub(super) struct ConnectFailure {
    /// The most informative error. A node's refusal outranks silence.
    pub error: Error,
    /// Whether retrying without a change is pointless.
    pub hopeless: bool,
    /// The addresses that did not answer, with the reasons.
    silent: Vec<(String, String)>,
}

impl ConnectFailure {
    /// Whether a node has asked the client to reconnect, as it does when the rights of the client's certificate have just changed.
    pub fn has_changed(&self) -> bool {
        matches!(&self.error, Error::ConnectionLost { lost: Lost::Closed { close: Some(Close::Again), .. }, .. })
    }

    fn add(&mut self, error: Error) {
        self.hopeless &= error.is_final();
        if let Error::Unreachable { address, detail } | Error::Resolve { address, detail } = &error {
            // A name may resolve to several addresses.
            self.silent.retain(|(other, _)| other != address);
            self.silent.push((address.clone(), detail.clone()));
        }
        if informativeness(&error) >= informativeness(&self.error) {
            self.error = error;
        }
    }

    /// If several addresses were tried and none answered, reports all of them: no single one is more informative.
    fn with_all_silent(mut self, addresses: &[String]) -> ConnectFailure {
        match self.error {
            Error::Unreachable { .. } | Error::Resolve { .. } if self.silent.len() > 1 => {
                self.silent.sort_by_key(|(address, _)| addresses.iter().position(|tried| tried == address));
                ConnectFailure { error: Error::NoneAnswers { tried: self.silent.clone() }, ..self }
            }
            _ => self,
        }
    }
}

/// Ranks how well an error explains why there is no connection.
fn informativeness(error: &Error) -> u8 {
    match error {
        Error::NoAddress => 0,
        // Reaching another node reveals nothing about the intended one.
        Error::Refused { refused: Refused::OtherNode { .. }, .. } => 1,
        Error::Unreachable { .. } | Error::Resolve { .. } => 2,
        error if !error.is_final() => 3,
        _ => 4,
    }
}

/// Starts a new session on an existing connection if possible; otherwise connects as [`connect_any`] does.
pub(super) async fn connect_again(
    options: &Options,
    before: Option<Connected>,
    addresses: &[String],
    lane: &Lane,
    is_outdated: &(dyn Fn() -> bool + Sync),
) -> Result<Connected, ConnectFailure> {
    // Keep the old streams until the node has started the new session: closing them earlier would end the connection.
    if let Some(Connected { connection, endpoint, address, control: _control, lane: _lane, .. }) = before {
        let deadline = Instant::now() + options.connect_deadline.min(REUSE_TIMEOUT);
        match enter(options, deadline, lane, &address, endpoint, connection).await {
            Ok(connected) => return Ok(connected),
            Err(error) => tracing::debug!("cannot reuse the connection: {error}"),
        }
    }
    connect_any(options, addresses, lane, is_outdated).await
}

/// How long to wait for one address, or one greeting, before starting the next in parallel (RFC 8305 §5).
const NEXT_AFTER: Duration = Duration::from_millis(250);

/// The outcome of an attempt.
enum Step<'a> {
    /// The address resolved to these sockets.
    Found(&'a str, Vec<SocketAddr>),
    Reached(Reached<'a>),
}

/// A connection without a handshake yet.
struct Reached<'a> {
    address: &'a str,
    endpoint: Endpoint,
    connection: Connection,
}

/// Tries each address once, all within the deadline. Each attempt starts a moment after the previous one, or as soon as
/// that has failed. The first node that accepts the client wins.
///
/// All sockets of a name are tried at once, so that `localhost` does not wait for the address that the node does not
/// listen on. Several sockets may reach the same node, which keeps only the client's last hello. Each node therefore
/// gets one greeting at a time. No further greeting begins once `is_outdated` returns true.
pub(super) async fn connect_any(
    options: &Options,
    addresses: &[String],
    lane: &Lane,
    is_outdated: &(dyn Fn() -> bool + Sync),
) -> Result<Connected, ConnectFailure> {
    let mut none = ConnectFailure { error: Error::NoAddress, hopeless: true, silent: Vec::new() };
    let deadline = Instant::now() + options.connect_deadline;
    let pause = pause(options, addresses.len() as u32, lane);
    let mut left = addresses.iter().map(String::as_str).peekable();
    let (mut attempts, mut reached) = (Vec::new(), Vec::<Reached<'_>>::new());
    // The certificates of the nodes that are being greeted, and the greetings.
    let (mut greeted, mut greetings) = (Vec::new(), Vec::new());
    let (mut next_at, mut greet_at) = (Instant::now(), Instant::now());
    loop {
        let another = reached.iter().position(|reached| !greeted.contains(&tls::shown(&reached.connection)));
        if let Some(another) = another.filter(|_| greetings.is_empty() || Instant::now() >= greet_at) {
            let Reached { address, endpoint, connection } = reached.remove(another);
            if is_outdated() {
                none.hopeless = false;
                // A node may have acted on a greeting that has begun, so its answer must be read.
                if greetings.is_empty() {
                    return Err(none);
                }
                continue;
            }
            greeted.push(tls::shown(&connection));
            greetings.push(Box::pin(enter(options, deadline, lane, address, endpoint, connection)));
            greet_at = Instant::now() + NEXT_AFTER;
            continue;
        }
        if attempts.is_empty() && greetings.is_empty() && left.peek().is_none() {
            return Err(none.with_all_silent(addresses));
        }
        tokio::select! {
            biased;
            (nth, entered) = first_of(&mut greetings), if !greetings.is_empty() => {
                greeted.remove(nth);
                match entered {
                    Ok(connected) => return Ok(connected),
                    Err(error) => {
                        none.add(error);
                        next_at = Instant::now();
                    }
                }
            }
            (_, step) = first_of(&mut attempts), if !attempts.is_empty() => match step {
                Ok(Step::Found(address, sockets)) => {
                    attempts.extend(sockets.into_iter().map(|to| reach(options, deadline, address, to)));
                }
                Ok(Step::Reached(connection)) => reached.push(connection),
                Err(error) => {
                    none.add(error);
                    next_at = Instant::now();
                }
            },
            () = sleep_until(next_at), if left.peek().is_some() => {
                attempts.extend(left.next().map(|address| find(options, deadline, address)));
                next_at = Instant::now() + pause;
            }
            () = sleep_until(greet_at), if another.is_some() => {}
        }
    }
}

/// Returns the delay between two addresses. A standalone node that the client has already talked to gets its full share
/// of the time, because no other node has its state.
fn pause(options: &Options, addresses: u32, lane: &Lane) -> Duration {
    let part = options.connect_deadline / addresses.max(1);
    if lane.node == 0 && lane.before.is_some() { part } else { NEXT_AFTER.min(part / 2) }
}

/// Waits for the first of these futures to finish, and removes it.
async fn first_of<F: Future + Unpin>(all: &mut Vec<F>) -> (usize, F::Output) {
    let (nth, done) = poll_fn(|cx| {
        let ready = all.iter_mut().enumerate().find_map(|(nth, one)| match Pin::new(one).poll(cx) {
            Poll::Ready(done) => Some((nth, done)),
            Poll::Pending => None,
        });
        ready.map_or(Poll::Pending, Poll::Ready)
    })
    .await;
    drop(all.remove(nth));
    (nth, done)
}

/// The pause before a retry of a node that refused because too many others connect.
const BUSY_PAUSE: Duration = Duration::from_millis(100);

type Attempt<'a> = BoxFuture<'a, Result<Step<'a>, Error>>;

/// Resolves an address.
fn find<'a>(options: &'a Options, deadline: Instant, address: &'a str) -> Attempt<'a> {
    Box::pin(async move {
        let began = Instant::now();
        match timeout_at(deadline, options.network.resolve(address)).await {
            Ok(Ok(sockets)) => Ok(Step::Found(address, sockets)),
            Ok(Err(e)) => Err(Error::resolve(address, &e)),
            Err(_) => {
                let detail = format!("its name was not resolved within {} ms", began.elapsed().as_millis());
                Err(Error::Resolve { address: address.into(), detail })
            }
        }
    })
}

/// Connects to one of the sockets that an address resolved to. Retries if the node refuses because too many others connect.
fn reach<'a>(options: &'a Options, deadline: Instant, address: &'a str, to: SocketAddr) -> Attempt<'a> {
    Box::pin(async move {
        let began = Instant::now();
        options.identity.refresh(&*options.network);
        let config = transport::client_config(&options.network, &options.identity)?;
        let endpoint = transport::client_endpoint(&options.network, to)?;
        let mut refused = None;
        let connection = loop {
            let connecting = endpoint.connect_with(config.clone(), to, NODE_NAME).map_err(|e| match e {
                ConnectError::InvalidRemoteAddress(_) => {
                    Error::Resolve { address: address.into(), detail: e.to_string() }
                }
                e => Error::Setup(e.to_string()),
            })?;
            let Ok(reached) = timeout_at(deadline, connecting).await else {
                return Err(refused.unwrap_or_else(|| too_late(began, address)));
            };
            let lost = match reached {
                Ok(connection) => break connection,
                Err(lost) => lost,
            };
            let is_busy = matches!(&lost, ConnectionError::ConnectionClosed(close)
                if close.error_code == TransportErrorCode::CONNECTION_REFUSED);
            let error = connect_error(options, address, &Lost::of(&lost));
            if !is_busy || Instant::now() + BUSY_PAUSE >= deadline {
                return Err(error);
            }
            refused = Some(error);
            sleep(BUSY_PAUSE).await;
        };
        Ok(Step::Reached(Reached { address, endpoint, connection }))
    })
}

/// Sends the hello and opens the lane.
async fn enter(
    options: &Options,
    deadline: Instant,
    lane: &Lane,
    address: &str,
    endpoint: Endpoint,
    connection: Connection,
) -> Result<Connected, Error> {
    let visited = Visited::of(options);
    if visited.is_revoked(&connection) {
        connection.close(Close::Again.code(), b"");
        // Like a node that is down: its shards may fail over, or it may get a new certificate.
        return Err(Error::Unreachable { address: address.into(), detail: REVOKED.into() });
    }
    let began = Instant::now();
    let greeted = timeout_at(deadline, greet(options, lane, &connection)).await;
    let (control, mut welcome) = match greeted.map_err(|_| too_late(began, address))? {
        Ok((control, Greeting::Welcome(welcome))) => (control, welcome),
        Ok((_, Greeting::Refused(refused))) => {
            connection.close(Close::Done.code(), b"");
            return Err(Error::Refused { address: address.into(), refused });
        }
        Err(e) => return Err(not_open(options, address, &connection, &e)),
    };
    visited.enter(address, &welcome.home).inspect_err(|_| connection.close(Close::Done.code(), b""))?;
    visited.learn_revoked(&connection, std::mem::take(&mut welcome.revoked));
    // The node may have stopped since its answer.
    let lane = open(&connection, StreamKind::Lane).await.map_err(|e| not_open(options, address, &connection, &e))?;
    Ok(Connected { connection, endpoint, address: address.into(), welcome, control, lane })
}

fn too_late(began: Instant, address: &str) -> Error {
    let detail = format!("nothing answered within {} ms", began.elapsed().as_millis().max(1));
    Error::Unreachable { address: address.into(), detail }
}

async fn greet(
    options: &Options,
    lane: &Lane,
    connection: &Connection,
) -> Result<((SendStream, RecvStream), Greeting), ControlError> {
    let (mut send, mut recv) = open(connection, StreamKind::Control).await?;
    let hello = Hello {
        protocol: Protocol::OWN,
        client: options.name.clone(),
        cluster: options.cluster.clone(),
        types: options.types.clone(),
        tenant: options.tenant.clone(),
        admin: options.admin,
        lane: lane.clone(),
    };
    wire::send(&mut send, &hello).await?;
    let greeting = wire::receive(&mut recv, wire::RESPONSE_BYTES_MAX).await?;
    Ok(((send, recv), greeting))
}

/// Opens a stream.
pub(super) async fn open(connection: &Connection, kind: StreamKind) -> Result<(SendStream, RecvStream), ControlError> {
    let (mut send, recv) = connection.open_bi().await?;
    send.write_all(&Preamble::new(kind).to_bytes()).await.map_err(|e| match e {
        quinn::WriteError::ConnectionLost(e) => ControlError::Connection(e),
        _ => ControlError::Reset,
    })?;
    Ok((send, recv))
}

/// Explains to the user why a stream could not be used. The connection may have ended first.
fn not_open(options: &Options, address: &str, connection: &Connection, error: &ControlError) -> Error {
    match (error, connection.close_reason()) {
        (ControlError::Connection(lost), _) => connect_error(options, address, &Lost::of(lost)),
        (_, Some(lost)) => connect_error(options, address, &Lost::of(&lost)),
        (error, None) => Error::Protocol { address: address.into(), detail: error.to_string() },
    }
}

/// Explains to the user why there is no connection.
fn connect_error(options: &Options, address: &str, lost: &Lost) -> Error {
    let address = address.to_owned();
    let files = &options.identity.files;
    let own = || files.own.as_ref().map_or_else(Default::default, |(certificate, _)| certificate.clone());
    match lost {
        Lost::CertificateRequired => Error::CertificateRequired { address },
        Lost::CertificateRefused(why) => Error::CertificateRefused { address, certificate: own(), why },
        Lost::CertificateOutOfTime => {
            Error::CertificateRefused { address, certificate: own(), why: transport::EXPIRED_THERE }
        }
        Lost::PeerCertificate(why) => Error::foreign_node(address, &files.ca, why),
        Lost::PeerCertificateOutOfTime(why) => Error::expired_node(address, &files.ca, why),
        Lost::Protocol => Error::NotRinghold { address },
        Lost::Closed { close: Some(Close::Stopping), .. } => {
            Error::Refused { address, refused: wire::Refused::Stopping }
        }
        Lost::Closed { close: Some(Close::Again), .. } => {
            Error::ConnectionLost { address, doing: "its greeting", lost: lost.clone(), unconfirmed: 0 }
        }
        lost if lost.is_final() => Error::Protocol { address, detail: lost.to_string() },
        lost => Error::Unreachable { address, detail: lost.to_string() },
    }
}
