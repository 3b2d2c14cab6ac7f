//! One attempt at a checkpoint: cuts the device, collects and stores the cut, and releases the output held for it.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_kernels::checkpoint::{self, CUT_BYTES, Cut, Record, Splitter};
use ringhold_kernels::link::Link;
use ringhold_storage::checkpoints::pending::push_timers_replaced;
use ringhold_storage::checkpoints::{self, About, Draft, Manifest, Part, Type};
use ringhold_wire::network::BoxFuture;
use tokio::time::{Instant, sleep};

use super::{Checkpointer, Error};
use crate::device::dispatcher::{Noted, Outcome};
use crate::device::running::{Device, Outlet};
use crate::device::transfer::ring_kernel::StatePacker;
use crate::device::transfer::switch::{Carried, Leaving, LeavingPart, Switch};
use crate::membership::shards::ShardSet;

/// The number of bytes of a cut that are collected at a time from each ring pair.
const COLLECT_BYTES: usize = 1 << 20;
/// While the store is busy with a cut's bytes, about this many more are collected.
const AHEAD_BYTES_MAX: usize = 4 << 20;
/// The interval at which a cut is polled even without a notification, because a doorbell may be missed.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Checkpointer {
    /// Takes a checkpoint, at which the device may `switch` to other shards. The caller must hold
    /// [`Checkpointer::one`].
    pub(in crate::device) async fn checkpoint(
        &self,
        device: &Device,
        outlet: &dyn Outlet,
        switch: Option<&mut Switch>,
    ) -> Result<(), Error> {
        self.checkpoint_with(device, outlet, switch, None).await
    }

    /// Like `checkpoint`, but also awaits `at_cut` as soon as the device is cut.
    pub(in crate::device) async fn checkpoint_with(
        &self,
        device: &Device,
        outlet: &dyn Outlet,
        switch: Option<&mut Switch>,
        at_cut: Option<BoxFuture<'_, ()>>,
    ) -> Result<(), Error> {
        let made = match self.throw_away_open_cut(device).await {
            Ok(()) => self.make(device, outlet, switch, at_cut).await,
            ended => ended,
        };
        // Invalid records are the host's fault, and say nothing about the disk.
        let made = made.map_err(|error| match error {
            Error::Store(checkpoints::Error::Records { source, .. }) => Error::Record(source),
            error => error,
        });
        if let Err(Error::Store(_)) = made {
            self.refused.lock().get_or_insert_with(Instant::now);
        }
        if let Err(Error::HostEnded) = made {
            // The next host has made no cut.
            *self.open.lock() = None;
            *self.whole_next.lock() = false;
        }
        made
    }

    /// Discards the rest of a cut whose checkpoint failed in the store, so that it does not become part of the next
    /// cut.
    async fn throw_away_open_cut(&self, device: &Device) -> Result<(), Error> {
        let Some((term, epoch)) = *self.open.lock() else { return Ok(()) };
        let mut thrown = Vec::new();
        loop {
            {
                let mut dispatcher = device.dispatcher.lock();
                if !dispatcher.has_host() {
                    return Err(Error::HostEnded);
                }
                let link = dispatcher.link();
                if link.term() != term {
                    // The cut was lost with its host.
                    *self.open.lock() = None;
                    return Ok(());
                }
                let ring_pairs = 0..link.ring_pairs();
                // Drain every ring pair, whether or not the others are complete.
                let whole = ring_pairs
                    .filter(|ring_pair| link.collect_cut(*ring_pair, epoch, &mut thrown, COLLECT_BYTES))
                    .count();
                if whole == link.ring_pairs() {
                    *self.open.lock() = None;
                    return Ok(());
                }
            }
            thrown.clear();
            sleep(Duration::from_millis(1)).await;
        }
    }

    async fn make(
        &self,
        device: &Device,
        outlet: &dyn Outlet,
        mut switch: Option<&mut Switch>,
        at_cut: Option<BoxFuture<'_, ()>>,
    ) -> Result<(), Error> {
        let mut attempt = self.request_cut(device, switch.as_deref_mut())?;
        let draft = self.collect_cut(device, &mut attempt, switch.is_some(), at_cut).await?;
        let mut opened = false;
        if let Some(switch) = &mut switch {
            switch.done = true;
            switch.left = attempt.parts.iter_mut().map(|part| std::mem::take(&mut part.left)).collect();
            // Do this before anything that may wait for the disk.
            opened = switch.opens;
            switch.opened = opened.then(Instant::now);
            if switch.returns {
                // The next checkpoint is a full one.
                return Ok(());
            }
        }
        if draft.is_err() && opened {
            device.dispatcher.lock().open_shards();
            outlet.room();
        }
        let draft = draft?;
        let mut out = Outcome::default();
        let records = attempt.close_cut(device, outlet, switch.as_deref(), opened, &mut out)?;
        let about = About {
            at_us: device.network.steady_us(),
            types: device.registry.types().iter().map(Type::from).collect(),
            ring_pairs: attempt.parts.len() as u32,
            node: attempt.adopted.to_le_bytes().into(),
        };
        let committed = self.commit_draft(draft, records, about).await;
        let written = attempt.began.elapsed();
        let (committed, manifest) = match committed {
            Ok(manifest) => (self.copied().await, Some(manifest)),
            Err(why) => (Err(why.into()), None),
        };
        {
            // Update the metric before releasing the replies that have waited for this checkpoint.
            let (mut figures, took) = (self.figures.lock(), attempt.began.elapsed());
            figures.longest = figures.longest.max((took, took - written));
        }
        let adopted_before = {
            let mut dispatcher = device.dispatcher.lock();
            let before = dispatcher.adoptions.durable();
            self.releasing.store(committed.is_ok(), SeqCst);
            match &committed {
                Ok(()) => dispatcher.commit(&mut out),
                Err(_) => dispatcher.give_back(),
            }
            dispatcher.let_in();
            before
        };
        if committed.is_err() {
            self.sweep(manifest).await;
            return committed;
        }
        outlet.carry(device, &mut out);
        self.releasing.store(false, SeqCst);
        outlet.committed(device);
        outlet.room();
        self.record_success(device, &attempt, adopted_before).await;
        self.sweep(manifest).await;
        Ok(())
    }

    /// Asks the device's workers for a cut, and for the `switch` if they can make it.
    fn request_cut(&self, device: &Device, mut switch: Option<&mut Switch>) -> Result<Attempt, Error> {
        let began = Instant::now();
        // If the workers cannot switch shards, the leaving shards are extracted from a full cut.
        let switches = device.serving.lock().switches;
        let leaving = switch.as_mut().and_then(|switch| switch.leaving.take());
        let whole =
            *self.whole_next.lock() || self.stale.load(SeqCst) || self.needs_full() || (leaving.is_some() && !switches);
        let cut_us = device.network.steady_us();
        let (epoch, base, shape, down) = {
            let mut dispatcher = device.dispatcher.lock();
            if !dispatcher.has_host() || !dispatcher.link().is_running() {
                return Err(Error::HostEnded);
            }
            let base = dispatcher.journal.epoch();
            let epoch = self.next_epoch.fetch_add(1, SeqCst);
            let whole = whole || base == 0;
            let down = match &switch {
                Some(switch) if switches => {
                    dispatcher.link().ask_switch(epoch, whole, &switch.owners);
                    switch.down(dispatcher.link(), epoch)
                }
                None if !whole => {
                    dispatcher.ask_changes(epoch);
                    VecDeque::new()
                }
                _ => {
                    dispatcher.link().ask_cut(epoch, whole);
                    VecDeque::new()
                }
            };
            // The cut consumes the device's lists of changes, so the next checkpoint must be a full one unless this one
            // commits.
            *self.open.lock() = Some((dispatcher.link().term(), epoch));
            *self.whole_next.lock() = true;
            dispatcher.journal.expect_checkpoint(epoch, began, self.figures.lock().took);
            let base = (!whole).then_some(base);
            dispatcher.begin_checkpoint(base);
            (epoch, base, *dispatcher.link().segment().shape(), down)
        };
        let packer = || shape.is_ring_kernel().then(|| StatePacker::new(&device.registry)).flatten();
        let parts = (0..shape.ring_pairs()).map(|_| Collecting { packer: packer(), ..Collecting::default() }).collect();
        Ok(Attempt {
            began,
            cut_us,
            epoch,
            base,
            leaving,
            down,
            parts,
            bytes: 0,
            noted: None,
            adopted: 0,
            pause: Duration::ZERO,
        })
    }

    /// Collects the cut into a draft. If the store fails while the device `is_switching` shards, the rest of the cut is
    /// still collected, and the store's error is returned as the inner result.
    async fn collect_cut(
        &self,
        device: &Device,
        attempt: &mut Attempt,
        is_switching: bool,
        mut at_cut: Option<BoxFuture<'_, ()>>,
    ) -> Result<Result<Draft, checkpoints::Error>, Error> {
        let (epoch, base) = (attempt.epoch, attempt.base);
        let Attempt { leaving, down, parts, bytes, noted, .. } = attempt;
        let mut draft = self.options.store.begin(&self.stored_as, epoch, base);
        let awaiting = Awaiting(&self.awaited);
        let mut taken = vec![Vec::new(); parts.len()];
        while parts.iter().any(|part| !part.whole || !part.bytes.is_empty()) {
            {
                let mut dispatcher = device.dispatcher.lock();
                if !dispatcher.has_host() {
                    return Err(Error::HostEnded);
                }
                // The workers wait for the data of arriving shards, and do not cut until they have received all of it.
                for (ring_pair, down) in down.iter_mut().enumerate().filter(|(_, down)| !down.is_empty()) {
                    let sent = dispatcher.link().send_down(ring_pair, down);
                    down.drain(..sent);
                }
                collect(dispatcher.link(), epoch, parts);
                // Do not note the cut early when shards move: messages that arrive for them meanwhile must move too.
                if noted.is_none() && !is_switching && parts.iter().any(|part| !part.bytes.is_empty()) {
                    *noted = Some(dispatcher.note_cut());
                }
            }
            let collected = collected_bytes(parts);
            if collected == 0 {
                awaiting.more_than(*bytes);
                let interval = if down.iter().all(Vec::is_empty) { POLL_INTERVAL } else { Duration::from_millis(1) };
                tokio::select! {
                    biased;
                    () = self.staged.notified() => {}
                    () = sleep(interval) => {}
                }
                continue;
            }
            awaiting.nothing();
            if let Some(at_cut) = at_cut.take() {
                at_cut.await;
            }
            *bytes += collected as u64;
            for (part, taken) in parts.iter_mut().zip(&mut taken) {
                part.scan(leaving.as_ref().map(|leaving| &leaving.shards))?;
                taken.clear();
                std::mem::swap(&mut part.bytes, taken);
            }
            draft = match draft {
                Ok(mut draft) => {
                    let is_quick = draft.is_quick(collected);
                    let append = move || {
                        let mut ring_pairs = (0..).map(Part::RingPair).zip(&taken);
                        let appended = ring_pairs.try_for_each(|(part, bytes)| draft.append(part, bytes));
                        (appended.map(|()| draft), taken)
                    };
                    let appended;
                    (appended, taken) = if is_quick {
                        append()
                    } else {
                        self.collect_during(self.run(append), device, epoch, parts).await
                    };
                    appended
                }
                // The state of the leaving shards exists nowhere else, so collect the whole cut even though its
                // checkpoint has failed.
                Err(e) if is_switching => Err(e),
                Err(e) => return Err(e.into()),
            };
        }
        // The end of a cut may be reported after its last bytes, which leaves `awaited` set.
        drop(awaiting);
        *self.open.lock() = None;
        Ok(draft)
    }

    /// Collects more of a cut until a job has finished. On busy cores, passing work to another thread and back takes as long as
    /// packing a staging ring, so the next job should get several times that much.
    async fn collect_during<T>(
        &self,
        job: impl Future<Output = T>,
        device: &Device,
        epoch: u64,
        parts: &mut [Collecting],
    ) -> T {
        let mut job = pin!(job);
        while parts.iter().any(|part| !part.whole) && collected_bytes(parts) < AHEAD_BYTES_MAX {
            tokio::select! {
                biased;
                done = &mut job => return done,
                () = self.staged.notified() => {}
            }
            let mut dispatcher = device.dispatcher.lock();
            if !dispatcher.has_host() {
                break;
            }
            collect(dispatcher.link(), epoch, parts);
        }
        job.await
    }

    /// Appends the dispatcher's records to the draft, and makes the checkpoint durable on this node.
    async fn commit_draft(
        &self,
        mut draft: Draft,
        DispatcherRecords { part, among_actors }: DispatcherRecords,
        about: About,
    ) -> Result<Arc<Manifest>, checkpoints::Error> {
        let is_quick = draft.is_quick(part.len() + among_actors.len());
        let finish = move || {
            among_actors.chunks(COLLECT_BYTES).try_for_each(|chunk| draft.append(Part::RingPair(0), chunk))?;
            draft.append(Part::Node, &part)?;
            draft.finish(about)
        };
        let finished = if is_quick { finish() } else { self.run(finish).await };
        match finished {
            Ok(written) => {
                // After a failure another one is likely, so do not send replicas a checkpoint that may never become
                // durable here.
                if let Some(copies) = &self.options.copies
                    && self.refused.lock().is_none()
                {
                    copies.begin();
                }
                self.run(move || written.commit()).await
            }
            Err(why) => Err(why),
        }
    }

    /// Deletes the adoptions that a committed checkpoint contains, and updates the checkpointer's state and metrics.
    async fn record_success(&self, device: &Device, attempt: &Attempt, adopted_before: u64) {
        let Attempt { began, epoch, base, bytes, adopted, pause, .. } = *attempt;
        let took = began.elapsed();
        *self.whole_next.lock() = false;
        if base.is_none() {
            self.stale.store(false, SeqCst);
        }
        if adopted > adopted_before {
            let (store, name) = (self.options.store.clone(), self.stored_as.clone());
            if let Err(e) = self.run(move || store.forget_adoptions(&name, adopted)).await {
                tracing::warn!(device = device.name, "cannot delete adoptions that a checkpoint already contains: {e}");
            }
        }
        *self.refused.lock() = None;
        let mut figures = self.figures.lock();
        figures.count += 1;
        (figures.epoch, figures.bytes, figures.pause) = (epoch, bytes, pause);
        (figures.at, figures.took, figures.failed) = (Some(Instant::now()), took, None);
    }
}

/// Moves a cut's bytes from the staging rings to their parts.
fn collect(link: &mut Link, epoch: u64, parts: &mut [Collecting]) {
    for (ring_pair, part) in parts.iter_mut().enumerate().filter(|(_, part)| !part.whole) {
        part.whole = link.collect_cut(ring_pair, epoch, &mut part.bytes, COLLECT_BYTES);
    }
}

fn collected_bytes(parts: &[Collecting]) -> usize {
    parts.iter().map(|part| part.bytes.len()).sum()
}

/// The records that the dispatcher adds to a cut.
struct DispatcherRecords {
    /// The node's part of the checkpoint.
    part: Vec<u8>,
    /// The shard records.
    among_actors: Vec<u8>,
}

/// The state of one attempt at a checkpoint.
struct Attempt {
    began: Instant,
    /// The time at which the cut was requested.
    cut_us: u64,
    epoch: u64,
    /// The checkpoint that this one is an increment of. `None` for a full checkpoint.
    base: Option<u64>,
    leaving: Option<Leaving>,
    /// For each ring pair, the data of arriving shards that the workers have not received yet.
    down: VecDeque<Vec<u8>>,
    parts: Vec<Collecting>,
    /// The size of the checkpoint so far.
    bytes: u64,
    noted: Option<Noted>,
    /// The number of the last adoption that the checkpoint contains. Set when the cut is closed.
    adopted: u64,
    /// How long the cut paused the device. Set when the cut is closed.
    pause: Duration,
}

impl Attempt {
    /// Closes the cut in the dispatcher, and delivers the output from before the cut.
    fn close_cut(
        &mut self,
        device: &Device,
        outlet: &dyn Outlet,
        switch: Option<&Switch>,
        opened: bool,
        out: &mut Outcome,
    ) -> Result<DispatcherRecords, Error> {
        let cuts: Vec<Cut> =
            self.parts.iter().map(|part| part.cut().expect("a whole part ends with its cut")).collect();
        let mut part = Vec::new();
        let among_actors;
        {
            // Hold the pump, so that output from before the cut is delivered after the output that the pump has already
            // collected.
            let _carry = device.pump.hold();
            let mut dispatcher = device.dispatcher.lock();
            if !dispatcher.has_host() {
                return Err(Error::HostEnded);
            }
            dispatcher.close_cut(&cuts, self.noted.take(), &mut part, out);
            among_actors = dispatcher.write_shard_records(&device.name, device.network.wall_us());
            push_timers_replaced(&mut part, dispatcher.link().timers_replaced_us());
            if let (Some(Leaving { shards, adoption, carried }), Some(switch)) = (self.leaving.take(), switch) {
                // If the receiver is gone, the migration was cancelled.
                let _ = carried.send(Carried::new(
                    adoption,
                    self.cut_us,
                    &shards,
                    &switch.left,
                    &dispatcher.write_leaving(),
                ));
            }
            self.adopted = dispatcher.journal.closing_adopted();
            if opened {
                dispatcher.open_shards();
            }
            self.pause = Duration::from_nanos(dispatcher.link().pause_ns());
            drop(dispatcher);
            outlet.carry(device, out);
        }
        if opened {
            outlet.room();
        }
        self.bytes += (part.len() + among_actors.len()) as u64;
        Ok(DispatcherRecords { part, among_actors })
    }
}

/// Tells the supervisor how much of a cut has arrived while more is expected. Dropping the guard clears that state,
/// however the attempt ends, so that a silent device from which nothing is expected does not count as stalled.
struct Awaiting<'a>(&'a Mutex<Option<u64>>);

impl Awaiting<'_> {
    fn more_than(&self, bytes: u64) {
        *self.0.lock() = Some(bytes);
    }

    fn nothing(&self) {
        *self.0.lock() = None;
    }
}

impl Drop for Awaiting<'_> {
    fn drop(&mut self) {
        self.nothing();
    }
}

/// The data received so far of one ring pair's part of a cut.
#[derive(Default)]
struct Collecting {
    bytes: Vec<u8>,
    packer: Option<StatePacker>,
    splitter: Splitter,
    /// The last bytes so far. A whole part ends with its cut.
    tail: Vec<u8>,
    whole: bool,
    /// The records that belong to leaving shards.
    left: LeavingPart,
}

impl Collecting {
    fn scan(&mut self, leaving: Option<&ShardSet>) -> Result<(), checkpoint::Error> {
        if let Some(packer) = &mut self.packer {
            packer.pack(&mut self.bytes)?;
        }
        self.tail.extend_from_slice(&self.bytes[self.bytes.len().saturating_sub(CUT_BYTES)..]);
        self.tail.drain(..self.tail.len().saturating_sub(CUT_BYTES));
        let Some(leaving) = leaving else { return Ok(()) };
        self.splitter.feed(&self.bytes, |record, bytes| {
            self.left.extract(leaving, &record, bytes);
            Ok(())
        })
    }

    fn cut(&self) -> Option<Cut> {
        let Record::Cut(cut) = checkpoint::records(&self.tail).next()?.ok()? else { return None };
        Some(cut)
    }
}
