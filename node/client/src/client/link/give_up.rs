//! Abandons messages whose outcome can no longer be known: on one link, or on all links when the client stops.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::task::Waker;

use ringhold_wire::frame::client_messages;
use ringhold_wire::transport::Lost;

use super::Link;
use crate::client::asks::Asks;
use crate::client::outbox::Outbox;
use crate::client::routes::{RouteChange, strays_of};
use crate::client::{Error, Shared};

/// Abandons the messages written on a link, and the asks in `waiting`, because their outcome can no longer be known.
/// Asks fail, and tells are counted. Messages that `learnt` has just assigned to another node are kept for
/// redistribution. Returns the wakers to wake. The caller holds the outbox's lock.
#[must_use]
pub(super) fn give_up_written(
    shared: &Shared,
    (outbox, learnt): (&Outbox, Option<&RouteChange>),
    asks: &mut Asks,
    link: &Link,
    waiting: &BTreeSet<u64>,
    lost: &Lost,
) -> Vec<Waker> {
    let Outbox { routes, last_committed_tell, .. } = outbox;
    let (written, tells) = {
        let mut retained = link.retained.lock();
        let strays = strays_of(&retained, link.index, routes);
        let stray_tells = retained.unflushed_tells(strays.iter(), *last_committed_tell);
        let tells = retained.unflushed_tells(retained.buffers(), *last_committed_tell).saturating_sub(stray_tells);
        // Report the loss before it counts as confirmed.
        report(shared, link, tells, lost);
        let mut messages = retained.buffers().flat_map(|written| client_messages(&written.frames));
        if let Some((first, _)) = messages.find(|(message, _)| routes.of(message.to.key) == link.index) {
            shared.abandon_from(first.number);
        }
        drop(messages);
        let tells_before = retained.tells();
        retained.clear_but(strays);
        shared.abandoned_tells.fetch_add(tells_before.saturating_sub(retained.tells()), Relaxed);
        (retained.written(), tells)
    };
    let is_lost = |number: u64| number <= written || waiting.contains(&number);
    let has_come = |shard| learnt.is_some_and(|learnt| learnt.has_moved(routes, shard));
    let wakers = asks.lose(|number, shard| routes.of_shard(shard) == link.index && !has_come(shard) && is_lost(number));
    tracing::debug!(tells, "gave up messages that were written");
    wakers
}

/// Abandons the messages that have not been written yet.
pub(super) fn give_up_unsent(shared: &Shared, outbox: &mut Outbox, index: usize, lost: &Lost) {
    let out = &mut outbox.links[index];
    let tells = std::mem::take(&mut out.unsent.tells);
    if !out.unsent.frames.is_empty() {
        shared.abandon_from(out.unsent.first);
    }
    out.unsent.frames.clear();
    shared.abandoned_tells.fetch_add(tells, Relaxed);
    report(shared, &out.link, tells, lost);
}

/// Abandons the messages up to `release`, which the node reports as finished although their device has not committed them.
pub(super) fn give_up_stranded(shared: &Shared, link: &Link, generation: u64, release: u64) {
    let outbox = shared.outbox.lock();
    let retained = link.retained.lock();
    if retained.generation() == generation && retained.first() <= release {
        let last = release.min(outbox.last_committed_tell);
        let tells = retained.buffers().filter(|written| written.before < last).map(|written| written.tells).sum();
        report(shared, link, tells, &Lost::Other("a device has stopped before it committed the messages".into()));
        shared.abandon_from(retained.first());
    }
}

/// Counts tells whose delivery can no longer be determined.
fn report(shared: &Shared, link: &Link, tells: u64, lost: &Lost) {
    if tells > 0 {
        let mut known = shared.known.lock();
        known.unreported_tells += tells;
        known.unreported.get_or_insert_with(|| (lost.clone(), link.address()));
        shared.unconfirmed_lost.fetch_add(tells, Relaxed);
    }
}

/// Stops the client: nothing can be sent any more, and nothing will be answered.
pub(in crate::client) fn end(shared: &Shared, failed: Error, lost: &Lost) {
    let links: Vec<Arc<Link>> = {
        let mut outbox = shared.outbox.lock();
        outbox.fail(failed);
        let mut asks = shared.asks.lock();
        let links: Vec<_> = outbox.links.iter().map(|out| out.link.clone()).collect();
        let mut wakers = Vec::new();
        for link in &links {
            wakers.extend(give_up_written(shared, (&outbox, None), &mut asks, link, &BTreeSet::new(), lost));
            give_up_unsent(shared, &mut outbox, link.index, lost);
        }
        wakers.extend(asks.lose(|_, _| true));
        shared.over.store(true, SeqCst);
        shared.known.lock().ended = true;
        drop((asks, outbox));
        wakers.into_iter().for_each(Waker::wake);
        links
    };
    links.iter().for_each(|link| link.writer.notify_one());
    shared.room.notify_waiters();
    shared.changed.notify_waiters();
}
