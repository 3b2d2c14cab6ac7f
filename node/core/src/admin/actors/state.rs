//! Reads the whole state of an actor at one moment.
//!
//! A state that exceeds a slot arrives in pieces, which the worker takes from one copy while the actor continues. The pieces do not
//! wait for a commit. For a `committed` type one more inspect follows them, whose answer does wait. That commit covers the copy,
//! provided that the same host has answered throughout.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use ringhold_actor::id::{ActorId, Form};
use ringhold_actor::message::Inspected;
use ringhold_actor::registry::ActorType;
use ringhold_wire::wire::{ActorState, Code, Failed, Request, Response};

use super::{Actors, moved, truncated_answer, unknown_type};
use crate::admin::peers::unexpected;

/// How many times a read starts, if the actor's device restarts or the actor moves meanwhile.
const ATTEMPTS: usize = 5;

/// A worker keeps only one copy, so its readers take turns. The key is a device's index and a ring pair.
pub(super) type Readers = Mutex<BTreeMap<(u16, usize), Arc<tokio::sync::Mutex<()>>>>;

/// Where an actor runs.
#[derive(Clone, Copy, PartialEq)]
struct Location {
    device: u16,
    ring_pair: usize,
    /// The term of the device's host.
    term: u64,
    is_committed: bool,
    /// How many bytes of a state one answer of that host has.
    piece_bytes: usize,
}

impl Actors {
    /// Returns the complete state of an actor, from whichever node owns it.
    pub(in crate::admin) async fn inspect(&self, id: ActorId) -> Result<ActorState, Failed> {
        let Some(actor) = self.router.registry.get(id.type_id) else { return Err(unknown_type(id)) };
        let Some(device) = self.router.routes.device_of(id).map(|number| &self.router.devices()[number]) else {
            let request = Request::Inspect { type_id: id.type_id, key: id.key.into() };
            return match self.ask_elsewhere(id, request).await? {
                Response::Inspected(state) => Ok(state),
                _ => Err(unexpected()),
            };
        };
        let (about, state) = self.read(id, actor).await?;
        self.check_lease(false).await?;
        let (handled, form) = Form::split(about.handled);
        Ok(ActorState {
            type_id: actor.type_id,
            key: id.key.into(),
            form,
            device: device.name.clone(),
            worker: about.worker,
            handled,
            faults: about.faults,
            layout_hash: actor.layout_hash,
            state,
        })
    }

    async fn read(&self, id: ActorId, of: &ActorType) -> Result<(Inspected, Vec<u8>), Failed> {
        let state_bytes = of.state_bytes;
        for _ in 0..ATTEMPTS {
            let location @ Location { piece_bytes, .. } = self.locate(id)?;
            // Slots without room for a piece give an error.
            if state_bytes <= piece_bytes && !of.packing.grows() || piece_bytes == 0 {
                let (_, payload) = self.send(id, None, 0).await?.answer().await?;
                let (about, bytes) = Inspected::split(&payload).ok_or_else(truncated_answer)?;
                if bytes.len() == state_bytes {
                    return Ok((about, bytes.to_vec()));
                }
                continue;
            }
            let readers = self.readers.lock().entry((location.device, location.ring_pair)).or_default().clone();
            let turn = readers.lock().await;
            let read = self.read_pieces(id, state_bytes, piece_bytes).await?;
            drop(turn);
            let Some(read) = read else { continue };
            if location.is_committed {
                self.send(id, None, Inspected::NO_BYTES).await?.answer().await?;
            }
            if self.locate(id)? == location {
                return Ok(read);
            }
        }
        Err(Failed::new(Code::Unavailable, "cannot read the actor, because it keeps moving or restarting: try again"))
    }

    /// Returns `None` if the pieces are not all from one copy, or are from a host with other slots. The first piece corrects
    /// `state_bytes` if the state has a tail.
    async fn read_pieces(
        &self,
        id: ActorId,
        mut state_bytes: usize,
        piece_bytes: usize,
    ) -> Result<Option<(Inspected, Vec<u8>)>, Failed> {
        let mut offset = 0;
        // Half of the asks that a device takes, which leaves the other half to clients.
        let in_flight_max = {
            let (_, dispatcher) = self.router.routes.dispatcher_of(id).ok_or_else(moved)?;
            dispatcher.asks_max().div_ceil(2)
        };
        let mut in_flight = VecDeque::new();
        let mut state = Vec::with_capacity(state_bytes);
        let mut first = None;
        loop {
            while in_flight.len() < in_flight_max && offset < state_bytes {
                in_flight.push_back(self.send(id, None, offset as u32).await?);
                offset += piece_bytes;
            }
            let Some(awaited) = in_flight.pop_front() else { break };
            let (_, payload) = awaited.answer().await?;
            let (about, bytes) = Inspected::split(&payload).ok_or_else(truncated_answer)?;
            if first.get_or_insert(about).handled != about.handled {
                return Ok(None);
            }
            state_bytes = about.state_bytes as usize;
            state.extend_from_slice(bytes);
        }
        Ok(first.filter(|_| state.len() == state_bytes).map(|about| (about, state)))
    }

    fn locate(&self, id: ActorId) -> Result<Location, Failed> {
        let (device, mut dispatcher) = self.router.routes.dispatcher_of(id).ok_or_else(moved)?;
        let is_committed = dispatcher.journal.commits(id.type_id);
        let link = dispatcher.link();
        // A shard that is moving has no ring pair. Its inspects wait until it has one.
        let ring_pair = link.ring_pair_of(id.key).unwrap_or(usize::MAX);
        let piece_bytes = link.segment().shape().piece_bytes_max().saturating_sub(size_of::<Inspected>());
        Ok(Location { device: device.index, ring_pair, term: link.term(), is_committed, piece_bytes })
    }
}
