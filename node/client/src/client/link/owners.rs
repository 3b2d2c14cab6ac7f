//! Learning which node owns which shard, from any node that answers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use quinn::{Connection, ConnectionError};
use ringhold_wire::wire::{Owners, Request, Response};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::super::Shared;
use super::request::exchange;
use super::{Link, start};

/// Fetches a newer table of shard owners when this link's node is unreachable. Asks up to `count` connected nodes
/// concurrently, or connects to another node if none is connected.
pub(super) async fn ask_others(shared: &Arc<Shared>, link: &Link, round: usize, count: usize) {
    ask_nodes(shared, Some(link.index), round, count).await;
}

/// Fetches a newer table of shard owners for a client that sends no messages. Successive rounds ask different nodes.
pub(in crate::client) async fn poll_owners(shared: &Arc<Shared>, round: usize) {
    ask_nodes(shared, None, round, ASKED_AT_ONCE).await;
}

async fn ask_nodes(shared: &Arc<Shared>, except: Option<usize>, round: usize, count: usize) {
    let (live, others, before) = {
        let outbox = shared.outbox.lock();
        let others = outbox.links.iter().zip(outbox.routes.nodes());
        let others = others.filter(|(out, node)| Some(out.link.index) != except && node.address.is_some());
        let others: Vec<Arc<Link>> = others.map(|(out, _)| out.link.clone()).collect();
        let live: Vec<Connection> = others.iter().filter_map(|link| link.connection()).collect();
        (live, others, outbox.routes.version())
    };
    if let Some(other) = others.get(round % others.len().max(1)).filter(|_| live.is_empty()) {
        other.want();
    }
    let mut asked = JoinSet::new();
    let (first, count) = (round % live.len().max(1), live.len().min(count));
    for connection in live.into_iter().cycle().skip(first).take(count) {
        asked.spawn(async move { (ask_owners(&connection).await, connection) });
    }
    let mut limit = OWNERS_TIMEOUT;
    while let Ok(Some(answer)) = timeout(limit, asked.join_next()).await {
        if let Ok((Some(owners), connection)) = answer {
            learn(shared, &connection, &owners);
            if owners.version > before {
                return;
            }
            // The nodes that have not answered yet may be down too.
            limit = UNRESPONSIVE_INTERVAL;
        }
    }
}

/// Polls for a newer table while this link's node owes an answer and is silent. Other nodes take over a dead node's
/// actors before its connection times out.
pub(super) async fn ask_while_silent(shared: &Arc<Shared>, link: &Link, connection: &Connection, frames: &AtomicU64) {
    // How often others were asked since the last frame, and since the node last answered anything.
    let (mut before, mut silent, mut gone) = (0, 0, 0);
    let mut pause = SILENT_AFTER;
    loop {
        sleep(pause).await;
        pause = SILENT_AFTER;
        let now = frames.load(Relaxed);
        if now != before || !owes(shared, link) {
            (before, silent, gone) = (now, 0, 0);
            continue;
        }
        if gone % OWN_POLL_ROUNDS == 0 {
            let limit = UNRESPONSIVE_INTERVAL.max(connection.rtt() * 3);
            if let Ok(Some(_)) = timeout(limit, ask_owners(connection)).await {
                // The node is alive, and its actors are just slow; or it is cut off from the others.
                ask_others(shared, link, silent, 1).await;
                (silent, gone) = (silent + 1, 0);
                pause = if silent < SILENT_ROUNDS { SILENT_AFTER } else { SILENT_LONG };
                continue;
            }
        }
        ask_others(shared, link, gone, ASKED_AT_ONCE).await;
        gone += 1;
        pause = pause_after(gone);
    }
}

/// Returns whether this link's node has yet to answer or confirm something.
fn owes(shared: &Shared, link: &Link) -> bool {
    let asked = {
        let outbox = shared.outbox.lock();
        shared.asks.lock().shards().into_iter().any(|shard| outbox.routes.of_shard(shard) == link.index)
    };
    asked || link.retained.lock().bytes() > 0
}

/// Polls for a newer table while the client is connecting to a node, because other nodes may own its shards by now.
pub(super) async fn ask_while_connecting(shared: &Arc<Shared>, link: &Link) {
    for round in 0..usize::MAX {
        sleep(pause_after(round)).await;
        ask_others(shared, link, round, ASKED_AT_ONCE).await;
    }
}

/// Returns how long to wait before others are asked again about a node that does not answer: longer and longer.
fn pause_after(rounds: usize) -> Duration {
    (UNRESPONSIVE_INTERVAL * (1 + rounds / 20) as u32).min(SILENT_LONG)
}

/// The result of [`refresh_owners`].
pub(in crate::client) enum Refreshed {
    Owners(Owners),
    /// The node has not even acknowledged the request.
    Silent(Connection),
}

/// Fetches and applies the table of the node that gets the client's requests. A client that sends no messages would otherwise never
/// learn of new nodes.
pub(in crate::client) async fn refresh_owners(shared: &Arc<Shared>) -> Option<Refreshed> {
    let connection = shared.outbox.lock().connected().find_map(|link| link.connection())?;
    let received = connection.stats().udp_rx.datagrams;
    let Some(owners) = ask_owners(&connection).await else {
        let is_silent = connection.close_reason().is_none() && connection.stats().udp_rx.datagrams == received;
        return is_silent.then_some(Refreshed::Silent(connection));
    };
    learn(shared, &connection, &owners);
    Some(Refreshed::Owners(owners))
}

/// Asks a node for the shard owners.
pub(super) async fn ask_owners(connection: &Connection) -> Option<Owners> {
    match timeout(OWNERS_TIMEOUT, exchange(connection, &Request::Owners)).await {
        Ok(Ok(Response::Owners(owners))) => Some(owners),
        _ => None,
    }
}

/// Applies a table of shard owners, which came over this connection, if it is newer.
pub(super) fn learn(shared: &Arc<Shared>, connection: &Connection, owners: &Owners) {
    let driven = {
        let mut outbox = shared.outbox.lock();
        // The client closes its connections to a cluster that it leaves, under this lock. That cluster's table no longer applies.
        if connection.close_reason() == Some(ConnectionError::LocallyClosed) {
            return;
        }
        let asks = shared.asks.lock();
        outbox.learn(owners, &asks)
    };
    start(shared, driven);
}

/// A node that owes an answer and stays silent for this long may be gone.
const SILENT_AFTER: Duration = Duration::from_millis(200);
/// While the node answers other requests, another node is polled this many times at that interval.
const SILENT_ROUNDS: usize = 25;
/// The interval of later polls.
const SILENT_LONG: Duration = Duration::from_secs(2);
/// The initial interval of polls while the node answers nothing, because its shards may move at any moment.
const UNRESPONSIVE_INTERVAL: Duration = Duration::from_millis(50);
/// How many other nodes are polled at once about an unresponsive node.
const ASKED_AT_ONCE: usize = 3;
/// The unresponsive node itself is polled once in this many rounds.
const OWN_POLL_ROUNDS: usize = 10;
/// How long a node may take to report the shard owners.
const OWNERS_TIMEOUT: Duration = Duration::from_secs(2);
