//! Holds the events in a device's output for their checkpoint, and serves their consumers: see [`Events`].

use ringhold_actor::event::{Event, LOST_LAYOUT, layout_of};
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{Key, SHARDS, UntypedKey, unpadded};
use ringhold_actor::message::Header;
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::state::State;
use ringhold_kernels::link::Link;
use ringhold_wire::wire::Failed;
use ringhold_wire::wire::events::{Claim, Packed, Page, Position};

use super::Dispatcher;
use super::moves::ShardMove;
use crate::device::state::events::Events;

impl Dispatcher {
    pub(crate) fn events(&self) -> &Events {
        &self.pending.records.events
    }

    /// Removes the positions of consumers that this cluster has never had. Call it before the device's first host starts, with the
    /// state that has given the device to this node.
    pub(crate) fn disown_foreign_consumers(&mut self, state: &State) {
        self.pending.records.events.disown_after(state.consumers_version());
    }

    /// Applies the cluster's list of consumers, and its settings for events.
    pub(crate) fn follow_consumers(&mut self, state: &State, now_us: u64) {
        if !self.journal.is_on() {
            return;
        }
        let events = &mut self.pending.records.events;
        events.set_quota(state.settings.event_bytes);
        events.learn(state.consumers_version(), || state.consumers().collect());
        let is_open = open_shards(&self.link, self.moving.as_ref());
        events.follow_consumers(is_open, self.moving.is_none(), now_us);
        if let Some(retention_ms) = state.settings.event_retention_ms {
            events.expire(retention_ms, now_us);
        }
    }

    /// Adds about `bytes_max` of an instance's next events to a page. `after` has the instance's position in every shard.
    pub(crate) fn read_events(
        &self,
        instance: (Claim, Tenant),
        after: &[u64; SHARDS],
        bytes_max: usize,
        page: &mut Page,
    ) -> Result<(), Failed> {
        let is_open = open_shards(&self.link, self.moving.as_ref());
        self.events().read(instance, |shard| is_open(shard).then_some(after[shard]), bytes_max, page)
    }

    /// Raises those of an instance's positions that are in the device's shards. Returns these shards, and the barrier after which
    /// they [are durable](Events::is_durable).
    pub(crate) fn ack_events(
        &mut self,
        instance: (Claim, Tenant),
        positions: &[Position],
    ) -> Result<(Vec<u16>, u64), Failed> {
        let is_open = open_shards(&self.link, self.moving.as_ref());
        let own = positions.iter().copied().filter(|position| is_open(position.shard.into()));
        self.pending.records.events.ack(instance, own)
    }

    /// Whether a client's message must wait, because it could cause events and those have exceeded their quota.
    pub(crate) fn waits_for_events(&self, header: &Header) -> bool {
        self.events().blocks(header.to().type_id) && header.is_for_handlers()
    }

    /// Adds the events of the closed cut to its checkpoint.
    pub(super) fn stage_events(&mut self, now_us: u64) {
        let events = &mut self.pending.records.events;
        // Consecutive events usually have the same type.
        let mut current = None;
        let earlier = self.oversized.stage_events(self.journal.closing_adopted());
        for (header, payload) in earlier.chain(self.journal.closing_events()) {
            let emitter = header.from();
            let look_up =
                || (emitter.type_id, self.registry.get(emitter.type_id).map_or(LOST_LAYOUT, |of| of.layout_hash));
            let known = current.filter(|(type_id, _)| *type_id == emitter.type_id).unwrap_or_else(look_up);
            current = Some(known);
            let Event { value, key } = Event::read(&header, payload).expect("only events are held as such");
            let layout_hash = layout_of(payload).unwrap_or(known.1);
            let untyped = UntypedKey { key: emitter.key, form: header.form() };
            let spelled = (key.is_empty() && untyped.contradicts_guess()).then(|| untyped.to_string());
            let key_text = spelled.as_ref().map_or(unpadded(key), String::as_bytes);
            let event = Packed { key: emitter.key, at_us: Hlc(header.hlc).us(), value, key_text };
            events.stage(emitter, || self.registry.tenant_of(emitter.type_id), layout_hash, &event);
        }
        events.number_staged(now_us);
    }

    /// Counts the held events again, after some were committed or lost.
    pub(super) fn recount_held_events(&mut self) {
        let events = &mut self.pending.records.events;
        events.forget_held();
        for (header, payload) in self.journal.held_events() {
            let emitter = header.from().type_id;
            events.count_held(emitter, || self.registry.tenant_of(emitter), payload.len());
        }
        events.check_quota();
    }
}

/// Returns whether a shard belongs to the device, and is neither leaving nor arriving.
fn open_shards<'a>(link: &'a Link, moving: Option<&'a ShardMove>) -> impl Fn(usize) -> bool + 'a {
    move |shard| {
        let key = Key::of_shard(shard as u32);
        link.ring_pair_of(key).is_some() && !moving.is_some_and(|moving| moving.is_closed(key))
    }
}
