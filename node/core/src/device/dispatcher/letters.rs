//! Decides which dead letters are [durable](crate::device::letters), and retries and drops them.

use std::sync::Arc;

use ringhold_actor::cause::{REPORT_BYTES, Site};
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_actor::outbox::AWAY;
use ringhold_actor::registry::Registry;
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::failpoint;
use rustc_hash::FxHashMap;

use super::journal::Journal;
use super::pending_asks::PendingAsks;
use super::{Admitted, Dispatcher};
use crate::config::Overflow;
use crate::device::state::letters::{Letters, tenant_of};
use crate::device::state::poison::Poison;
use crate::device::state::producers::Producers;
use crate::runtime::failpoint::Failpoint;

/// The kind of the notice that takes a durable letter's place in the output. It has the letter's header and no payload. It is held and
/// released like any other letter, and the failure is then counted, logged and reported to the client.
pub(super) const KEPT_LETTER: Kind = Kind::Trace;

/// Sorts the dead letters of one device.
pub(super) struct LetterSorter {
    registry: Arc<Registry>,
    /// The types whose actors are shared by all tenants.
    shared: Arc<[TypeId]>,
    /// The collected reports of faults whose letters are about to follow.
    sites: FxHashMap<ActorId, Site>,
}

/// The parts of a dispatcher that sorting needs, and the position of the output message.
pub(super) struct Sorting<'a> {
    pub journal: &'a mut Journal,
    pub pending: &'a mut PendingAsks,
    pub poison: &'a Poison,
    pub ring: usize,
    pub in_ring: u64,
}

impl LetterSorter {
    pub fn new(registry: Arc<Registry>) -> LetterSorter {
        LetterSorter { registry, shared: Arc::default(), sites: FxHashMap::default() }
    }

    /// Holds an output message for its checkpoint if it is a durable letter. Returns the output that then replaces it.
    #[cold]
    pub fn sort(
        &mut self,
        header: &Header,
        payload: &[u8],
        Sorting { journal, pending, poison, ring, in_ring }: Sorting<'_>,
    ) -> Option<Vec<(Header, Vec<u8>)>> {
        if header.is_fault_report() && payload.len() == REPORT_BYTES {
            self.sites.extend(Site::from_report(payload).map(|site| (header.from(), site)));
        }
        if !header.is_letter_of_receiver() {
            return None;
        }
        let reason = header.reason().unwrap_or(Reason::Malformed);
        let site = if reason.is_fault() { self.sites.remove(&header.to()) } else { None };
        let records = &pending.records;
        if !journal.is_on() || !records.letters.are_allowed() || !self.is_durable(header, journal, &records.producers) {
            return None;
        }
        let tenant = self.tenant_of(header);
        let (mut letter, mut output) = pending.failures.letter(header, payload, reason, site);
        if reason == Reason::Poison {
            letter.history = poison.history(header, payload);
        }
        pending.records.letters.count_held(tenant, letter.payload.len() + letter.detail.len());
        journal.hold_letter(ring, in_ring, letter);
        let notice = header.with_kind(KEPT_LETTER).with_reason(reason).with_len(0);
        output.insert(0, (notice, Vec::new()));
        Some(output)
    }

    /// Forgets the reports of a lost host.
    pub fn lose_host(&mut self) {
        self.sites.clear();
    }

    /// Whether the letter of this message would be durable. A header does not show whether its client is a producer.
    fn is_durable(&self, header: &Header, journal: &Journal, producers: &Producers) -> bool {
        let to = header.to().type_id;
        if journal.commits(to) {
            return true;
        }
        if !header.from().is_client() {
            return journal.commits(header.from().type_id);
        }
        // An unknown type has the default grade, which is `committed`.
        if self.registry.get(to).is_none() {
            return true;
        }
        if self.shared.contains(&to) { !producers.is_empty() } else { producers.has_any(self.tenant_of(header)) }
    }

    fn tenant_of(&self, header: &Header) -> Tenant {
        tenant_of(header, &self.registry)
    }
}

impl Dispatcher {
    pub fn letters(&mut self) -> &mut Letters {
        &mut self.pending.records.letters
    }

    /// Lets dead letters become durable, within a quota for each tenant. The actors of the `shared` types belong to all tenants.
    pub(crate) fn allow_durable_letters(&mut self, bytes_max: u64, shared: &Arc<[TypeId]>) {
        self.pending.records.letters.allow(bytes_max);
        self.sorter.shared = shared.clone();
    }

    /// Whether a client's message must wait, because it could become a durable letter and those have exceeded their quota.
    pub(crate) fn waits_for_letters(&self, header: &Header) -> bool {
        let records = &self.pending.records;
        let is_full_here = records.letters.is_any_full() && records.letters.is_full(self.sorter.tenant_of(header));
        (is_full_here || self.holds().has_letters_of(header.to().type_id))
            && header.kind().is_some_and(Kind::is_one_way)
            && self.sorter.is_durable(header, &self.journal, &records.producers)
    }

    /// Counts the held letters again, after some were committed or lost.
    pub(super) fn recount_held_letters(&mut self) {
        let letters = &mut self.pending.records.letters;
        letters.forget_held();
        for letter in self.journal.held_letters() {
            letters.count_held(self.sorter.tenant_of(&letter.header), letter.payload.len() + letter.detail.len());
        }
    }

    /// Adds the letters of the closed cut to its checkpoint.
    pub(super) fn stage_letters(&mut self, device: &str, now_us: u64) {
        for letter in self.journal.closing_letters() {
            debug_assert_ne!(self.link.owners().of(letter.header.to().key), AWAY, "a letter follows its receiver");
            let tenant = self.sorter.tenant_of(&letter.header);
            self.pending.records.letters.stage(&letter.clone().dated(device, now_us, &self.sorter.registry), tenant);
        }
        let Dispatcher { oversized, journal, sorter, link, pending, .. } = self;
        oversized.stage(journal.closing_adopted(), |letter| {
            let records = &mut pending.records;
            let is_durable = records.letters.are_allowed()
                && link.ring_pair_of(letter.header.to().key).is_some()
                && sorter.is_durable(&letter.header, journal, &records.producers);
            if is_durable {
                let tenant = sorter.tenant_of(&letter.header);
                records.letters.stage(&letter.clone().dated(device, now_us, &sorter.registry), tenant);
            }
            is_durable
        });
    }

    /// Admits the message of a letter. It waits for room under every policy, because another one could drop it later.
    pub(crate) fn admit_retried(&mut self, header: &Header, payload: &[u8], now: Hlc) -> Admitted {
        if self.retry_waits_for_quota(header) {
            return Admitted::Full;
        }
        self.admit_new(header, payload, None, Overflow::Block, now, &mut Vec::new())
    }

    /// Admits the message of a durable letter, and removes the letter if the message is taken. One checkpoint will contain both changes.
    /// Returns `None` if the letter is not here.
    pub(crate) fn retry_letter(&mut self, number: u64, header: &Header, payload: &[u8], now: Hlc) -> Option<Admitted> {
        self.letters().shard_of(number)?;
        let admitted = self.admit_retried(header, payload, now);
        failpoint!(Failpoint::KeepsRetriedLetters => return Some(admitted));
        if admitted == Admitted::Taken {
            self.letters().remove(number);
        }
        Some(admitted)
    }

    /// Removes a durable letter. Returns [`Admitted::Full`] while its shard is moving, and `None` if the letter is not here.
    pub(crate) fn drop_letter(&mut self, number: u64) -> Option<Admitted> {
        let key = Key::of_shard(self.letters().shard_of(number)? as u32);
        if let Some(reason) = self.closed {
            return Some(Admitted::Refused(reason));
        }
        if self.moving.as_ref().is_some_and(|moving| moving.is_closed(key)) {
            return Some(Admitted::Full);
        }
        self.letters().remove(number);
        Some(Admitted::Taken)
    }
}
