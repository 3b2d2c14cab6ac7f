//! Finds the messages of one client, or of its tenant's actors, that have failed since the client last asked.
//!
//! Durable letters are searched in memory. The store is read only if its tally shows new letters, or began too late to show them all.
//! The tally also stands in for the letters that the store has evicted.

use std::collections::BTreeMap;
use std::time::Duration;

use ringhold_actor::tenant::Tenant;
use ringhold_storage::dead_letters::{DeadLetter, Filter};
use ringhold_wire::wire::{Failed, FailureMark, FailureQuery, Failures, Request, Response, Senders};
use tokio::task::JoinSet;

use super::{Letters, adapt};
use crate::admin::peers::{self, unexpected};
use crate::device::letters::Origin;
use crate::messaging::dead_letters::{Source, Tally};

/// How long another node may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for a node without shards, which is left out if it does not answer. It has no durable letters, and may be gone for good.
const EMPTY_NODE_TIMEOUT: Duration = Duration::from_millis(500);
/// How far this node's clock may be behind that of the client's first node. The time only rules out an earlier client with the same
/// number.
const CLOCK_SKEW_US: u64 = 60_000_000;

impl Letters {
    /// Asks all nodes, or only this one.
    pub(in crate::admin) async fn failures(&self, query: FailureQuery) -> Vec<(u32, Result<Failures, Failed>)> {
        let cluster = &self.router.cluster;
        let state = cluster.state();
        let is_asked =
            |node: &u32| query.all_nodes && *node != cluster.number() && state.devices_of(*node).next().is_some();
        let mut asked = JoinSet::new();
        for node in state.nodes.keys().copied().filter(is_asked) {
            let has_shards = state.devices_of(node).any(|(device, _)| state.shards_of(device).next().is_some());
            let limit = if has_shards { ANSWER_TIMEOUT } else { EMPTY_NODE_TIMEOUT };
            let (cluster, request) =
                (cluster.clone(), Request::Failures(FailureQuery { all_nodes: false, ..query.clone() }));
            asked.spawn(async move {
                let answer = match peers::query(&cluster, node, request, limit).await {
                    Ok(Response::Failures(mut all)) => all.pop().map_or_else(|| Err(unexpected()), |(_, own)| own),
                    Ok(_) => Err(unexpected()),
                    Err(failed) => Err(failed),
                };
                (answer.is_ok() || has_shards).then_some((node, answer))
            });
        }
        let own = self.failures_here(&query).await;
        let mut all: BTreeMap<_, _> = asked.join_all().await.into_iter().flatten().collect();
        for (node, answer) in &mut all {
            if let Ok(Failures { newest: Some((letter, _)), .. }) = answer
                && let Some(now) = self.router.registry.get(letter.to_type).filter(|_| !letter.payload.is_empty())
            {
                adapt(letter, state.nodes[node].types.get(&now.schema.name).copied().unwrap_or(now.layout_hash), now);
            }
        }
        all.insert(cluster.number(), own);
        all.into_iter().collect()
    }

    async fn failures_here(&self, query: &FailureQuery) -> Result<Failures, Failed> {
        let router = &self.router;
        for device in router.routes.present() {
            router.letters.publish(device);
        }
        let (source, born_us) = match query.senders {
            Senders::Client => (Source::Client(query.client), query.born_us.saturating_sub(CLOCK_SKEW_US)),
            Senders::Actors => (Source::Actors(Tenant(query.tenant)), query.born_us),
        };
        let at_us = router.network.wall_us();
        let tally = router.letters.tally(source);
        let number = router.letters.store().take_numbers(0, 0);
        let mark = FailureMark { at_us, number, queued: tally.as_ref().map_or(0, |tally| tally.count) };

        let before = query.marks.get(&router.cluster.number());
        let since_us = before.map_or(born_us, |before| before.at_us);
        // A crash can lose the last numbers, which later letters then take again.
        let has_restarted = self.started_us > since_us;
        let first = before.map_or(0, |before| before.number);
        let is_new = |number: u64, origin: &Origin| {
            let is_later = number >= first || has_restarted && origin.at_us > since_us;
            is_later && number < mark.number && origin.at_us >= born_us && self.is_asked_for(query, origin)
        };

        let mut count = 0;
        let mut newest = Vec::new();
        for device in router.routes.present() {
            let mut dispatcher = device.dispatcher.lock();
            let numbers = dispatcher.letters().numbers_from(if has_restarted { 0 } else { first }, is_new);
            count += numbers.len() as u64;
            newest.extend(numbers.last().and_then(|number| Some((*number, dispatcher.letters().get(*number)?))));
        }
        let tally = tally.filter(|tally| self.is_asked_for(query, &Origin::of(&tally.newest, &router.registry)));
        let queued = tally.as_ref().map_or(0, |tally| queued_since(tally, before, since_us));
        if queued > 0 || has_restarted {
            let mut stored = self.read(Filter::default(), usize::MAX).await?.letters;
            stored.retain(|(number, letter)| is_new(*number, &Origin::of(letter, &router.registry)));
            // A letter that is missing for any other reason was retried or dropped by an operator.
            let evicted = tally.filter(|tally| queued > 0 && router.letters.displaced() > tally.displaced_before);
            count += (stored.len() as u64).max(if evicted.is_some() { queued } else { 0 });
            newest.extend(stored.into_iter().next().or(evicted.map(|tally| (0, tally.newest))));
        }
        let newest = newest.into_iter().max_by_key(|(number, letter)| (letter.at_us, *number));
        Ok(Failures { count, newest: newest.map(|newest| self.show(newest, Tenant(query.tenant))), mark })
    }

    /// A client chooses the number that it presents, so the tenant is checked too.
    fn is_asked_for(&self, query: &FailureQuery, origin: &Origin) -> bool {
        let is_of_tenant = origin.tenant == Tenant(query.tenant);
        let is_of_no_tenant =
            || self.router.letters.is_shared(origin.to_type) || self.router.registry.get(origin.to_type).is_none();
        match query.senders {
            Senders::Client => origin.client == Some(query.client) && (is_of_tenant || is_of_no_tenant()),
            Senders::Actors => origin.client.is_none() && is_of_tenant,
        }
    }

    /// Converts a letter for a client of this tenant, without its message if that may be another tenant's.
    fn show(&self, (number, letter): (u64, DeadLetter), to: Tenant) -> (ringhold_wire::wire::DeadLetter, String) {
        let is_own = Origin::of(&letter, &self.router.registry).tenant == to;
        let detail = letter.detail.clone();
        let mut shown = self.to_wire((number, letter));
        if !is_own {
            shown.payload.clear();
        }
        (shown, detail)
    }
}

/// Returns how many letters a tally has counted since a mark or, without one, at least since a time.
fn queued_since(tally: &Tally, before: Option<&FailureMark>, since_us: u64) -> u64 {
    match before {
        _ if tally.began_us > since_us => tally.count,
        Some(before) => tally.count.saturating_sub(before.queued),
        None => u64::from(tally.newest.at_us >= since_us),
    }
}
