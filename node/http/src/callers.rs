//! The gateway's own connections, and the table of the tokens in use. Idle tokens make room for new ones.

use std::collections::HashMap;
use std::convert::Infallible;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use ringhold_client::client;
use ringhold_wire::tls::AccessToken;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::TypeVersion;
use super::caller::{Caller, Template};
use super::error::{Error, Kind};
use super::token::{POLL_INTERVAL, Token};

/// The most tokens that are in use at a time. Each has a connection to every node that it sends to.
const TOKENS_MAX: usize = 512;
/// Further places for tokens with the role `operate`, if no token is idle.
const OPERATOR_RESERVE: usize = 16;
/// How long a new token waits for a place, and how often it looks for one.
const ROOM_TIMEOUT: Duration = Duration::from_secs(2);
const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A token's connections are closed after this long without a request, once its tells are durable.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// They are closed after this long in any case, because the nodes then forget an absent client.
const RETAINING_TIMEOUT: Duration = Duration::from_secs(3_600);
/// How long a refusal is remembered, so that repeated requests do not reach the nodes.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(2);

/// By the SHA-256 of the token, so that the time of a lookup reveals nothing about other tokens.
type Table = HashMap<[u8; 32], Arc<Entry>>;

pub struct Callers {
    pub own: Caller,
    template: Arc<Template>,
    tokens: Arc<Mutex<Table>>,
}

struct Entry {
    digest: [u8; 32],
    token: Token,
    /// The number of open requests and streams, and when the last one ended.
    usage: Mutex<(usize, Instant)>,
    removed: Notify,
}

/// Keeps a token in the table during a request and its response.
pub struct InUse(Arc<Entry>);

impl Callers {
    /// Makes the first attempt to connect with the gateway's own certificate.
    pub async fn start(
        client: client::Options,
        type_version: TypeVersion,
        files: PathBuf,
        stopping: watch::Receiver<bool>,
    ) -> Result<Callers, client::Error> {
        let (type_version, actions, abandoned_tells) = (type_version.into(), Arc::default(), Counter::default());
        let template = Arc::new(Template { client, type_version, files, actions, abandoned_tells, stopping });
        let own = template.connect(&template.client, None).await?;
        Ok(Callers { own, template, tokens: Arc::default() })
    }

    /// Looks a token up, or adds it.
    pub async fn token(&self, text: &str) -> Result<InUse, Error> {
        let digest = AccessToken::digest(text);
        let known = self.tokens.lock().get(&digest).map(InUse::new);
        match known {
            Some(known) => Ok(known),
            None => Box::pin(self.add(digest, text)).await,
        }
    }

    async fn add(&self, digest: [u8; 32], text: &str) -> Result<InUse, Error> {
        let (token, began) = (Token::new(text, self.own.cluster.addresses(), self.template.clone())?, Instant::now());
        let entry = Arc::new(Entry { digest, token, usage: Mutex::new((0, began)), removed: Notify::new() });
        loop {
            if let Some(added) = self.try_add(&entry) {
                return Ok(added);
            }
            if began.elapsed() >= ROOM_TIMEOUT {
                let why = format!(
                    "{TOKENS_MAX} tokens are in use, or wait for checkpoints: share tokens, or run more gateways"
                );
                return Err(Error::new(Kind::Unreachable, why));
            }
            sleep(ROOM_POLL_INTERVAL).await;
        }
    }

    fn try_add(&self, entry: &Arc<Entry>) -> Option<InUse> {
        let mut tokens = self.tokens.lock();
        if let Some(added_meanwhile) = tokens.get(&entry.digest) {
            return Some(InUse::new(added_meanwhile));
        }
        let has_room = tokens.len() < TOKENS_MAX
            || evict(&mut tokens)
            || (entry.token.is_operator() && tokens.len() < TOKENS_MAX + OPERATOR_RESERVE);
        if !has_room {
            return None;
        }
        tokens.insert(entry.digest, entry.clone());
        let (kept, table, template) = (entry.clone(), self.tokens.clone(), self.template.clone());
        tokio::spawn(async move {
            tokio::select! {
                () = template.stopping() => {}
                () = kept.keep(&table) => {}
            }
        });
        Some(InUse::new(entry))
    }

    pub fn tokens_in_use(&self) -> usize {
        self.tokens.lock().len()
    }

    pub fn abandoned_tells(&self) -> Counter {
        self.template.abandoned_tells.clone()
    }

    /// Reports the abandoned tells of callers without a token.
    pub async fn report_own_losses(&self) -> Infallible {
        loop {
            sleep(POLL_INTERVAL).await;
            self.own.report_losses();
        }
    }

    /// Waits for the consoles' running actions, and closes all clients.
    ///
    /// # Errors
    /// If tells may not have reached their node.
    pub async fn close(&self) -> Result<(), client::Error> {
        if self.template.actions.try_write().is_err() {
            tracing::warn!("waiting for an action of the console to finish; another signal aborts it");
            let _finished = self.template.actions.write().await;
        }
        let table = std::mem::take(&mut *self.tokens.lock());
        let of_tokens = table.values().filter_map(|entry| Some((entry.token.connected()?, entry.token.is_refused())));
        let callers: Vec<_> = of_tokens.chain([(&self.own, false)]).collect();
        let mut closing = JoinSet::new();
        // Closing a client that the nodes have ended would repeat its error.
        for (caller, _) in callers.iter().filter(|(caller, is_refused)| !is_refused || caller.cluster.is_connected()) {
            let cluster = caller.cluster.clone();
            closing.spawn(async move { cluster.close().await });
        }
        let closed = closing.join_all().await.into_iter().collect();
        for (caller, _) in callers {
            caller.cluster.abort(client::Error::Closed);
            caller.report_losses();
        }
        closed
    }
}

/// Removes the token that has been idle longest, among those whose messages are durable. If there is none, asks for checkpoints.
fn evict(tokens: &mut Table) -> bool {
    let idle = || tokens.values().filter_map(|entry| Some((entry.idle_since()?, entry)));
    let Some((_, oldest)) = idle().filter(|(_, entry)| !entry.retains_messages()).min_by_key(|(since, _)| *since)
    else {
        idle().filter_map(|(_, entry)| entry.token.connected()).for_each(|caller| caller.cluster.hurry());
        return false;
    };
    oldest.clone().remove_from(tokens);
    true
}

impl Entry {
    /// Watches the token until it is refused, unused or evicted. Then closes its connections.
    async fn keep(&self, table: &Mutex<Table>) {
        let refused = async {
            let Err(_) = self.token.watch().await;
            self.token.drain(|| self.idle_since().is_none()).await;
            self.token.disconnect();
            sleep(REFUSAL_LIFETIME).await;
            self.remove_from(&mut table.lock());
        };
        let unused = async {
            loop {
                sleep(POLL_INTERVAL).await;
                // No request can take the token while the table is locked.
                let mut tokens = table.lock();
                let timeout = if self.retains_messages() { RETAINING_TIMEOUT } else { IDLE_TIMEOUT };
                if self.idle_since().is_some_and(|since| since.elapsed() >= timeout) {
                    return self.remove_from(&mut tokens);
                }
            }
        };
        tokio::select! {
            () = self.removed.notified() => {}
            () = refused => {}
            () = unused => {}
        }
        self.token.disconnect();
    }

    fn idle_since(&self) -> Option<Instant> {
        let (open, since) = *self.usage.lock();
        (open == 0).then_some(since)
    }

    fn retains_messages(&self) -> bool {
        self.token.connected().is_some_and(|caller| caller.cluster.retains_messages())
    }

    fn remove_from(&self, tokens: &mut Table) {
        // An evicted token may have a new entry already.
        if tokens.get(&self.digest).is_some_and(|entry| std::ptr::eq(&**entry, self)) {
            tokens.remove(&self.digest);
            self.removed.notify_one();
        }
    }
}

impl InUse {
    fn new(entry: &Arc<Entry>) -> InUse {
        entry.usage.lock().0 += 1;
        InUse(entry.clone())
    }
}

impl Deref for InUse {
    type Target = Token;

    fn deref(&self) -> &Token {
        &self.0.token
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        let mut usage = self.0.usage.lock();
        *usage = (usage.0 - 1, Instant::now());
    }
}
