//! A token in use, from its first request until it is refused.
//!
//! A token contains a certificate and its key. The gateway connects to the nodes with that certificate, so the nodes enforce its
//! tenant, its role and its revocation, and name it in their audit logs. The gateway itself decides nothing about permissions.
//!
//! An open connection proves only that the token was valid once. So the gateway repeats the checks of a first use: periodically,
//! when its authorities change, and before the next request once a node has dismissed the token's session.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ringhold_client::client::dynamic::PROBE_TIMEOUT;
use ringhold_client::client::{self, Client, Code, Failed};
use ringhold_wire::network::{Network, RealNetwork};
use ringhold_wire::tls::{AccessToken, Permission, utc};
use tokio::sync::{Mutex, OnceCell, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::bearer;
use super::caller::{Caller, Template};
use super::error::{Error, Kind};

pub const POLL_INTERVAL: Duration = Duration::from_secs(1);
const VERIFY_INTERVAL: Duration = Duration::from_secs(10);
/// The first node usually accepts a token within this time, which spares the others a handshake.
const OTHER_NODES_DELAY: Duration = Duration::from_millis(100);
/// A node's refusal counts if no other node accepts the token within this time.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the open connections of a refused token may still finish its requests, and make its tells durable.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A client is without a session for a moment when shards move.
const DISCONNECTED_TIMEOUT: Duration = Duration::from_secs(1);

/// A token that the cluster's authority has signed.
pub struct Token {
    secret: AccessToken,
    options: client::Options,
    template: Arc<Template>,
    /// Concurrent first requests wait for one attempt to connect.
    caller: OnceCell<Result<Caller, Error>>,
    /// The number of the client's interruptions after which the token was verified.
    interruptions: Mutex<u64>,
    refusal: watch::Sender<Option<Error>>,
}

impl Token {
    /// Verifies a token locally, so that a forged one never causes a connection.
    pub fn new(text: &str, addresses: Vec<String>, template: Arc<Template>) -> Result<Token, Error> {
        let secret: AccessToken = text.parse().map_err(|why: String| bearer::invalid(&why))?;
        check_expiry(&secret)?;
        let identity = secret.identity(&template.client.identity, &RealNetwork).map_err(|why| bearer::invalid(&why))?;
        let options = client::Options { addresses, identity, ..template.client.clone() };
        let refusal = watch::Sender::new(None);
        Ok(Token { secret, options, template, caller: OnceCell::new(), interruptions: Mutex::new(0), refusal })
    }

    pub fn is_operator(&self) -> bool {
        self.options.identity.principal().is_some_and(|holder| holder.grant.role == Permission::Operate)
    }

    pub fn is_refused(&self) -> bool {
        self.refusal.borrow().is_some()
    }

    /// Returns the holder if it has ever connected.
    pub fn connected(&self) -> Option<&Caller> {
        self.caller.get()?.as_ref().ok()
    }

    /// Returns the holder, and connects for it if necessary. Fails once the token is refused.
    pub async fn caller(&self) -> Result<&Caller, Error> {
        let caller = self.caller.get_or_init(|| Box::pin(self.connect())).await.as_ref().map_err(Error::clone)?;
        let mut verified = self.interruptions.lock().await;
        self.refusal.borrow().clone().map_or(Ok(()), Err)?;
        self.record(check_expiry(&self.secret))?;
        if let Err(error) = caller.cluster.session()
            && error.code() == Code::Certificate
        {
            self.record(Err(bearer::refused(&error.to_string())))?;
        }
        let interruptions = caller.cluster.interruptions();
        if interruptions != *verified {
            self.record(Box::pin(verify(caller.cluster.options())).await)?;
            *verified = interruptions;
        }
        Ok(caller)
    }

    /// Rewords the error of a request. A message that may have been handled keeps its status, because 401 invites a retry.
    pub async fn explain(&self, error: Error, is_read: bool) -> Error {
        let mut error = bearer::reword(error);
        if !error.status().is_server_error() && error.kind != Kind::Unauthorized {
            return error;
        }
        match self.caller().await {
            Err(refusal) if is_read || matches!(error.kind, Kind::Unreachable | Kind::Unauthorized) => return refusal,
            Err(refusal) => error.message = format!("{}. Meanwhile, {}", error.message, refusal.message),
            Ok(_) => {}
        }
        error
    }

    /// Checks the token until it is refused.
    pub async fn watch(&self) -> Result<Infallible, Error> {
        let trusting = &self.template.client.identity;
        let (mut authorities, mut verified_at) = (trusting.refresh(&RealNetwork), Instant::now());
        loop {
            let caller = self.caller().await?;
            caller.report_losses();
            let before = std::mem::replace(&mut authorities, trusting.refresh(&RealNetwork));
            if authorities != before || verified_at.elapsed() >= VERIFY_INTERVAL {
                self.record(
                    self.secret.identity(trusting, &RealNetwork).map(drop).map_err(|why| bearer::invalid(&why)),
                )?;
                self.record(verify(caller.cluster.options()).await)?;
                verified_at = Instant::now();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until a refused token has no open requests and only durable tells, or no connection: it cannot open another.
    pub async fn drain(&self, has_requests: impl Fn() -> bool) {
        let Some(Caller { cluster, .. }) = self.connected() else { return };
        let (began, mut connected_at) = (Instant::now(), Instant::now());
        while has_requests() || cluster.retains_messages() {
            if cluster.is_connected() {
                connected_at = Instant::now();
            }
            if began.elapsed() >= DRAIN_TIMEOUT || connected_at.elapsed() >= DISCONNECTED_TIMEOUT {
                return;
            }
            cluster.hurry();
            sleep(DRAIN_POLL_INTERVAL).await;
        }
    }

    /// Closes the connections at once, and reports the tells that are not durable.
    pub fn disconnect(&self) {
        let Some(caller) = self.connected() else { return };
        let refusal = self.refusal.borrow().as_ref().map(|error| Failed::new(Code::Certificate, error.message.clone()));
        caller.cluster.abort(refusal.map_or(client::Error::Closed, client::Error::Failed));
        caller.report_losses();
    }

    async fn connect(&self) -> Result<Caller, Error> {
        // A refused client would wait much longer for a node that is down.
        let verified = async {
            sleep(VERIFY_TIMEOUT).await;
            verify(self.options.clone()).await
        };
        tokio::select! {
            connected = self.template.connect(&self.options, Some(self.refusal.subscribe())) => {
                connected.map_err(|error| match error.code() {
                    Code::Certificate => bearer::refused(&error.to_string()),
                    _ => error.into(),
                })
            }
            Err(refusal) = verified => Err(refusal),
        }
    }

    /// Makes a failed check final.
    fn record(&self, checked: Result<(), Error>) -> Result<(), Error> {
        checked.inspect_err(|error| self.refusal.send_modify(|refusal| *refusal = Some(error.clone())))
    }
}

/// Fails if a node refuses the certificate of a new connection, and no other accepts it. An outage is no refusal.
async fn verify(options: client::Options) -> Result<(), Error> {
    let mut attempts = JoinSet::new();
    for (nth, address) in options.addresses.iter().enumerate() {
        let options =
            client::Options { addresses: vec![address.clone()], connect_deadline: PROBE_TIMEOUT, ..options.clone() };
        attempts.spawn(async move {
            if nth > 0 {
                sleep(OTHER_NODES_DELAY).await;
            }
            Client::connect(options).await
        });
    }
    let (mut verdict, mut until) = (Ok(()), Instant::now() + PROBE_TIMEOUT);
    while let Ok(Some(Ok(connected))) = timeout_at(until, attempts.join_next()).await {
        match connected {
            Ok(_) => return Ok(()),
            // A node checks the certificate before it reports that it is full or stopping.
            Err(client::Error::Refused { refused, .. }) if refused.code().is_retry_safe() => return Ok(()),
            Err(client::Error::ForeignNode { .. }) => {}
            Err(error) if error.code() == Code::Certificate && verdict.is_ok() => {
                (verdict, until) = (Err(bearer::refused(&error.to_string())), Instant::now() + VERIFY_TIMEOUT);
            }
            Err(_) => {}
        }
    }
    verdict
}

fn check_expiry(token: &AccessToken) -> Result<(), Error> {
    if token.expires_s() < RealNetwork.wall_us() / 1_000_000 {
        return Err(bearer::invalid(&format!("the token expired at {}", utc(token.expires_s()))));
    }
    Ok(())
}
