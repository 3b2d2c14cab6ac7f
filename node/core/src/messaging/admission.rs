//! Admits client messages to the devices' dispatchers.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use ringhold_actor::clock::{MonotonicClock, SteadyClock};
use ringhold_actor::id::ActorId;
use ringhold_actor::message::{Header, Kind, Reason, VALUE_BYTES_MAX, split_first};
use ringhold_cluster::failpoint;
use ringhold_wire::frame::{DELAYED, session_and_number};
use ringhold_wire::idempotency::without_key;
use ringhold_wire::network::BoxFuture;
use ringhold_wire::producer::offset_of;
use ringhold_wire::wire::{Owners, TypeLayout};
use tokio::time::{Instant, sleep};

use super::ingress::{About, Home, Ingress};
use super::load_shedder::LoadShedder;
use super::session::Session;
use super::shed_policy::Level;
use super::{Router, SETTLE_INTERVAL};
use crate::config::Overflow;
use crate::device::Device;
use crate::device::dispatcher::{Admitted, Dispatcher, Produced, Sender};
use crate::device::idempotency::Keyed;
use crate::device::stamps::present_us;
use crate::runtime::failpoint::Failpoint;

/// Identifies the client's message that a header belongs to.
fn sender(session: &Session, header: &Header, at: Instant, shed: Level) -> Sender {
    let (client, low) = session_and_number(header.from());
    let number = session.whole_number(low);
    Sender {
        client,
        connection: session.connection(),
        number,
        at,
        again: session.comes_again(number),
        is_shed: shed >= Level::Tells,
        asks: session.asks_waiting(),
    }
}

/// Returns the header under which a message is refused. A keyed message is answered like an ask, even if it is a tell.
fn as_refused(header: Header) -> Header {
    if header.is(Kind::Keyed) { header.with_kind(Kind::Ask) } else { header }
}

impl Router {
    /// Tells a client why its message waits, unless the cause is ordinary back-pressure.
    fn report_delay(
        &self,
        session: &Session,
        device: &Device,
        dispatcher: &Dispatcher,
        header: &Header,
        sender: &Sender,
    ) {
        if !self.report_quota(session, device, dispatcher, header) && header.is(Kind::Tell) {
            session.report_delay(header, DELAYED, || {
                let shortage = self.shortage(device, dispatcher, header, sender)?;
                self.shedder.count_waiting_tell();
                Some(format!("Tells wait because {shortage}"))
            });
        }
    }

    /// Describes the resource that a tell waits for, with the remedy.
    fn shortage(&self, device: &Device, dispatcher: &Dispatcher, tell: &Header, sender: &Sender) -> Option<String> {
        let node = &self.name.name;
        let device = &device.name;
        if sender.is_shed {
            Some(format!("node `{node}` is overloaded: {}. See `ringhold health`", self.shedder.why()))
        } else if dispatcher.memory.is_full() {
            Some(format!(
                "device `{device}` of node `{node}` has no memory for more actors: delete actors, move shards away, or raise its \
                 `memory_bytes`"
            ))
        } else if dispatcher.is_overloaded(tell, sender.at) {
            Some(format!(
                "the queue of device `{device}` on node `{node}` stays full: `ringhold actor busy` shows the busiest actors"
            ))
        } else {
            None
        }
    }
}

impl Ingress for Router {
    fn admit(&self, session: &Arc<Session>, batch: &[u8]) -> usize {
        let began = Instant::now();
        let mut letters = Vec::new();
        let mut rest = batch;
        // Admit nothing while a lane is full, because the messages that actors send in response could not leave.
        let mut full = self.lanes.are_crowded() || self.moving.is_crowded();
        let now = session.time(self.now());
        let shed = self.shedder.level();
        let tracer = Some(self.tracer()).filter(|tracer| session.traces.may_have_any(tracer));
        let new = session.sends_now();
        // The first ask takes the slow path, which samples its latency.
        let mut has_asked = false;
        // Lock once for each run of messages to one device.
        while let Some((first, _, _)) = split_first(rest)
            && !full
        {
            let Some(number) = self.routes.device_of(first.to()) else {
                // Do not reject the message if a node owns the shard. The owner may be this node, with a device that is
                // about to take the shard over. A tell waits for an owner in any case.
                let is_one_way = first.kind().is_some_and(Kind::is_one_way);
                if self.routes.is_owned_here(first.to()).is_some() || is_one_way || new.producer.is_some() {
                    break;
                }
                let Some((header, payload, after)) = split_first(rest) else { break };
                self.turn_away(&as_refused(header), payload, Reason::NoDevice, None, &mut letters);
                rest = after;
                continue;
            };
            let device = &self.devices()[number];
            let mut dispatcher = device.dispatcher.lock();
            let mut unknown = None;
            let is_plain = |header: &Header| {
                self.routes.device_of(header.to()) == Some(number)
                    && tracer.is_none_or(|tracer| session.traces.origin(header, tracer).is_none())
            };
            loop {
                if shed == Level::Nothing {
                    rest = dispatcher.admit_run(rest, &new, began, now, |header| {
                        (has_asked || !header.is(Kind::Ask)) && is_plain(header)
                    });
                }
                // Even the first message may not be for this device, if its shard has just moved.
                let next = split_first(rest).filter(|(header, ..)| self.routes.device_of(header.to()) == Some(number));
                let Some((sent, payload, after)) = next else { break };
                let (mut header, payload, key) = without_key(sent, payload);
                if header.is(Kind::Trace) {
                    session.traces.note(&header, payload);
                    rest = after;
                    continue;
                }
                // A whole frame of such asks could cause gigabytes of replies.
                if dispatcher.long_reply_bytes(&header).is_some() && session.is_behind_with_answers() {
                    full = true;
                    break;
                }
                let offset = offset_of(&header);
                header.hlc = 0;
                if header.is(Kind::Ask) {
                    session.time_ask(&header);
                    has_asked = true;
                }
                let sender = sender(session, &header, began, shed);
                let traced = tracer.and_then(|tracer| session.traces.origin(&header, tracer));
                // The time is read now, because the handler may begin as soon as the message is admitted.
                let traced = traced.map(|origin| (origin, MonotonicClock::of_this_process().now_ns()));
                if traced.is_some() {
                    header = header.traced(0);
                }
                // A resent ask is not new load. Its client may already have the answer, and would not see a refusal.
                let shed = if sender.again { Level::Nothing } else { shed };
                let keyed =
                    key.map(|key| Keyed::new(key, session.tenant(), &header, payload, present_us(&*self.network)));
                let produced = offset.map(|offset| Produced { by: session.instance(), offset });
                let is_request = header.is(Kind::ProducerRequest);
                let before = dispatcher.last_stamp();
                let admitted = match LoadShedder::pass(shed, &header) {
                    Ok(ref header) => {
                        let mut admit = |dispatcher: &mut Dispatcher| match (&keyed, produced) {
                            (Some(keyed), _) => dispatcher.admit_keyed(header, payload, keyed, sender, now),
                            (_, Some(produced)) => dispatcher.admit_produced(header, payload, produced, sender, now),
                            _ if is_request => {
                                dispatcher.admit_producer_request(header, payload, session.instance(), sender, now)
                            }
                            _ => dispatcher.admit(header, payload, Some(sender), now, &mut letters),
                        };
                        let admitted = admit(&mut dispatcher);
                        if admitted == Admitted::Full {
                            // Request a wake-up, then try once more, because room that was freed in between triggers no
                            // wake-up.
                            device.pump.want_room();
                            dispatcher.want_room();
                            admit(&mut dispatcher)
                        } else {
                            admitted
                        }
                    }
                    // A resent message that was already handled must not be reported as refused.
                    Err(reason) => dispatcher.turn_away(&as_refused(sent), sender, reason, now),
                };
                // A duplicate is already being traced.
                if let Some((origin, came_ns)) = traced
                    && matches!(admitted, Admitted::Taken | Admitted::Answered(_))
                    && dispatcher.last_stamp() != before
                {
                    let mut stamped = header;
                    stamped.hlc = dispatcher.last_stamp().0;
                    self.name_spans(&stamped, payload);
                    session.follow(&header, dispatcher.last_stamp(), origin, came_ns);
                }
                match admitted {
                    Admitted::Taken => {}
                    Admitted::Answered(answer) => session.answer(answer.0, &answer.1),
                    Admitted::Refused(reason) => {
                        self.shedder.count(reason);
                        let again_in =
                            dispatcher.again_in().map(|again_in| format!("again in {} s", again_in.as_secs()));
                        let text = again_in
                            .or_else(|| dispatcher.explain_large_reply(&header).filter(|_| reason == Reason::TooLarge));
                        let header = if keyed.is_some() { as_refused(sent) } else { header };
                        self.turn_away(&header, payload, reason, text.as_deref(), &mut letters);
                    }
                    Admitted::Full => {
                        failpoint!(Failpoint::RefusesTellsWhenStopping => if self.draining.load(SeqCst) && header.is(Kind::Tell) {
                            dispatcher.turn_away(&header, sender, Reason::Stopping, now);
                            self.turn_away(&header, payload, Reason::Stopping, None, &mut letters);
                            continue;
                        });
                        self.report_delay(session, device, &dispatcher, &header, &sender);
                        full = true;
                        break;
                    }
                    Admitted::Fenced => {
                        session.report_fenced(&header);
                        full = true;
                        break;
                    }
                    Admitted::Unknown => {
                        (unknown, rest) = (Some(sender.number), after);
                        break;
                    }
                }
                rest = after;
            }
            dispatcher.link().ring();
            device.checkpointing.hurry_if_wanted(&dispatcher);
            drop(dispatcher);
            if let Some(number) = unknown {
                self.ledger.resend_answers(session, number + 1, [number].into());
            }
        }
        self.settle_undelivered("", letters);
        self.sessions.observed().enqueue.record(began.elapsed());
        batch.len() - rest.len()
    }

    fn room(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.room.notified())
    }

    fn knows(&self, table: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut seen = self.cluster.changes();
            while self.cluster.control().state_at().0.unwrap_or(0) < table {
                seen = self.cluster.changed(seen).await;
            }
            while self.moving.arriving.is_taking_over(self.shards(), &self.cluster) {
                sleep(SETTLE_INTERVAL).await;
            }
        })
    }

    fn allows_wide_batches(&self) -> bool {
        // All devices have the same policy.
        let blocks = |device: &Device| device.dispatcher.lock().queues.flow().policy().overflow == Overflow::Block;
        self.devices().iter().next().is_some_and(|device| blocks(device))
    }

    fn is_revoked(&self, serial: &[u8]) -> bool {
        self.cluster.state().has_revoked(serial)
    }

    fn owners(&self) -> Owners {
        self.cluster.owners()
    }

    fn is_elsewhere(&self, to: ActorId) -> bool {
        // A stopping node starts no more devices, so their clients need not wait here.
        let never_starts = || self.routes.device_of(to).is_none() && self.routes.is_owned_here(to).is_some();
        self.routes.is_elsewhere(to) || self.draining.load(SeqCst) && never_starts()
    }

    fn about(&self) -> About {
        About {
            node: self.name.clone(),
            home: Home { id: self.cluster.id(), number: self.cluster.number() },
            payload_bytes_max: VALUE_BYTES_MAX as u32,
            types: self.registry.types().iter().map(|t| TypeLayout::of(&t.schema)).collect(),
        }
    }
}
