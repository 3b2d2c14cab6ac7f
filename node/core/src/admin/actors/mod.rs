//! Asks actors on behalf of operators, finds the busiest ones, and stops them.
//!
//! The node sends the actor an internal message, which takes the same path as every other message. The answer therefore
//! reflects all earlier messages, and the message is resent after a recovery. Workers accept it even if their queues are
//! above the high-water mark.
//!
//! **The busiest actors.** Nothing is counted until a request arrives. For half a second, the node then samples each
//! worker's current actor about once a millisecond. It reads the message counters of the most frequently seen actors twice.
//! The rates are therefore exact, and an actor is missed only if it uses hardly any of its worker's time.

mod state;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Form, Key, TypeId};
use ringhold_actor::message::{Header, Inspected, Kind, Reason};
use ringhold_actor::outbox::shard_of;
use ringhold_actor::tenant::Tenant;
use ringhold_kernels::segment::Segment;
use ringhold_wire::frame::client_id;
use ringhold_wire::wire::{Busy, BusyActor, BusyOfTenants, Code, Failed, Request, Response, SilentNode, StoppedActor};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::peers::{self, unexpected};
use crate::device::Device;
use crate::device::checkpointer;
use crate::device::dispatcher::{Admitted, OWN_SESSION};
use crate::messaging::own_asks::{Answer, OwnAsks};
use crate::messaging::{Router, SETTLE_INTERVAL};
use crate::runtime::tracer::SpanKind;
use state::Readers;

/// How long the node waits for an actor's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long workers are sampled for the busiest actors, and at what interval.
const WATCHED_FOR: Duration = Duration::from_millis(500);
const WATCH_INTERVAL: Duration = Duration::from_millis(1);
/// How many of the newest spans are also searched for busy actors.
const TRACED_MAX: usize = 512;
/// The time between the two counts of an actor's messages.
const COUNTED_FOR: Duration = Duration::from_millis(500);
/// How long a count waits behind an actor's messages.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);
/// The most actors that a node reports, and how many candidates it measures for each of them.
const BUSY_MAX: usize = 100;
const COUNTED_OF_EACH: usize = 3;
/// How long another node has to report its busiest actors.
const BUSY_TIMEOUT: Duration = Duration::from_secs(6);

/// Asks the actors of a node. Clones share the router.
#[derive(Clone)]
pub(super) struct Actors {
    router: Arc<Router>,
    readers: Arc<Readers>,
}

/// An internal ask, which stays open until this value is dropped.
struct Awaited<'a> {
    asks: &'a OwnAsks,
    ticket: u32,
    answer: oneshot::Receiver<Answer>,
    /// The name of the asked device.
    device: &'a str,
    /// The segment of the asked device, whose workers know that an ask is open.
    segment: Arc<Segment>,
}

impl<'a> Awaited<'a> {
    fn new(asks: &'a OwnAsks, device: &'a str, segment: Arc<Segment>) -> Awaited<'a> {
        let (ticket, answer) = asks.begin();
        segment.node().asks.fetch_add(1, SeqCst);
        Awaited { asks, ticket, answer, device, segment }
    }

    async fn answer(mut self) -> Result<Answer, Failed> {
        let Ok(Ok((header, payload))) = timeout(ANSWER_TIMEOUT, &mut self.answer).await else {
            return Err(self.late());
        };
        match header.reason() {
            // The device's previous host had received this before a checkpoint, from which the next host started.
            Some(reason @ Reason::ConnectionLost) => {
                Err(Failed::new(reason, "the actor's device restarted before it answered: try again"))
            }
            Some(reason) => Err(Failed::new(reason, reason.to_string())),
            None => Ok((header, payload)),
        }
    }

    fn late(&self) -> Failed {
        let text = format!("device `{}` did not answer within {} s", self.device, ANSWER_TIMEOUT.as_secs());
        Failed::new(Reason::DeadlineExceeded, text)
    }
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        self.asks.forget(self.ticket);
        self.segment.node().asks.fetch_sub(1, SeqCst);
    }
}

impl Actors {
    pub(super) fn new(router: Arc<Router>) -> Actors {
        Actors { router, readers: Arc::default() }
    }

    /// Asks an actor of this node for a part of its state or, if `order` is given, to act on it.
    async fn ask_actor(&self, id: ActorId, order: Option<Reason>, word: u32) -> Result<Answer, Failed> {
        let answer = self.send(id, order, word).await?.answer().await?;
        self.check_lease(order.is_some()).await?;
        Ok(answer)
    }

    /// Sends an inspect to an actor of this node. `word` is its payload.
    async fn send(&self, id: ActorId, order: Option<Reason>, word: u32) -> Result<Awaited<'_>, Failed> {
        let mut awaited = {
            let (device, mut dispatcher) = self.router.routes.dispatcher_of(id).ok_or_else(moved)?;
            Awaited::new(&self.router.own_asks, &device.name, dispatcher.link().segment().clone())
        };
        let header = Header::new(Kind::Inspect, id, client_id(OWN_SESSION, awaited.ticket), 4, self.router.now());
        let header = order.map_or(header, |order| header.with_reason(order));
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        loop {
            let mut letters = vec![];
            let admitted = {
                let (device, mut dispatcher) = self.router.routes.dispatcher_of(id).ok_or_else(moved)?;
                awaited.device = &device.name;
                let admitted = dispatcher.admit(&header, &word.to_le_bytes(), None, self.router.now(), &mut letters);
                dispatcher.link().ring();
                admitted
            };
            if !letters.is_empty() {
                self.router.settle_undelivered(awaited.device, letters);
            }
            match admitted {
                Admitted::Taken | Admitted::Answered(..) | Admitted::Unknown => return Ok(awaited),
                Admitted::Refused(reason) => return Err(Failed::new(reason, reason.to_string())),
                Admitted::Full if Instant::now() >= deadline => return Err(awaited.late()),
                Admitted::Full => sleep(SETTLE_INTERVAL).await,
                Admitted::Fenced => unreachable!("the node is no producer"),
            }
        }
    }

    /// Waits until the node holds its lease, without which an answer does not count.
    async fn check_lease(&self, is_order: bool) -> Result<(), Failed> {
        let held = async {
            if let Some(lease) = self.router.cluster.lease() {
                lease.held().await;
            }
        };
        if timeout(ANSWER_TIMEOUT, held).await.is_err() {
            return Err(Failed::new(
                // An order has been executed here, but may be lost with the lease.
                if is_order { Code::OutcomeUnknown } else { Code::Unavailable },
                "the node does not hold its lease, and another node may own its actors by now: try again",
            ));
        }
        Ok(())
    }

    /// Asks the node that owns an actor.
    async fn ask_elsewhere(&self, id: ActorId, request: Request) -> Result<Response, Failed> {
        let no_device = || Failed::new(Reason::NoDevice, "no device owns the actor's shard");
        match self.router.cluster.ask_owner(shard_of(id.key), request).await.ok_or_else(no_device)?? {
            Response::Failed(failed) => Err(failed),
            response => Ok(response),
        }
    }

    /// Stops an actor on whichever node owns it: the messages that it has sent itself, queued or as timers, become dead
    /// letters. `frees` also frees its state. If the device makes checkpoints, one includes the stop by the time this
    /// returns.
    pub(super) async fn stop_actor(&self, id: ActorId, frees: bool) -> Result<StoppedActor, Failed> {
        if self.router.registry.get(id.type_id).is_none() {
            return Err(unknown_type(id));
        }
        let Some(device) = self.router.routes.device_of(id).map(|number| &self.router.devices()[number]) else {
            let request = Request::StopActor { type_id: id.type_id, key: id.key.into(), frees };
            return match self.ask_elsewhere(id, request).await? {
                Response::StoppedActor(stopped) => Ok(stopped),
                _ => Err(unexpected()),
            };
        };
        let (_, payload) = self.ask_actor(id, Some(Reason::Stopped), u32::from(frees)).await?;
        let count = payload.first_chunk().ok_or_else(truncated_answer)?;
        let not_run = u64::from_le_bytes(*count);
        tracing::info!(
            actor = device.name_of(&id),
            not_run,
            frees,
            "an operator has stopped an actor: its messages to itself are kept as dead letters"
        );
        if device.checkpointing.is_on()
            && let Err(why) = self.make_checkpoint(device).await
        {
            return Err(Failed::new(
                Code::OutcomeUnknown,
                format!(
                    "the actor has stopped, but no checkpoint includes that yet ({why}): the actor resumes if the node fails now"
                ),
            ));
        }
        Ok(StoppedActor { device: device.name.clone(), not_run })
    }

    async fn make_checkpoint(&self, device: &Arc<Device>) -> Result<(), String> {
        let router = self.router.clone();
        let made = async {
            loop {
                let (router, device) = (router.clone(), device.clone());
                // A separate task, because a started checkpoint must complete even if this request is cancelled.
                let one = tokio::spawn(async move { device.checkpoint(&*router).await });
                match one.await.unwrap_or_else(|ended| std::panic::resume_unwind(ended.into_panic())) {
                    // The next host replays the stop.
                    Err(checkpointer::Error::HostEnded) => sleep(SETTLE_INTERVAL).await,
                    made => return made.map_err(|why| why.to_string()),
                }
            }
        };
        let late = |_| Err(format!("the checkpoint did not complete within {} s", ANSWER_TIMEOUT.as_secs()));
        timeout(ANSWER_TIMEOUT, made).await.unwrap_or_else(late)
    }

    /// Returns the actors that handle the most messages, on this node or in its whole cluster.
    pub(super) async fn busy(&self, Busy { type_id, limit, all_nodes, tenant }: Busy) -> Result<BusyOfTenants, Failed> {
        let mut asked = JoinSet::new();
        if all_nodes {
            let cluster = &self.router.cluster;
            let state = cluster.state();
            let here = Busy { type_id, limit, all_nodes: false, tenant };
            for (number, member) in state.nodes.iter().filter(|(number, _)| **number != cluster.number()) {
                let (number, node, cluster) = (*number, member.name.clone(), cluster.clone());
                asked.spawn(async move {
                    match peers::query(&cluster, number, Request::Busy(here), BUSY_TIMEOUT).await {
                        Ok(Response::Busy(busy)) => Ok(busy.actors),
                        Ok(_) => Err(SilentNode { node, why: unexpected().text }),
                        Err(failed) => Err(SilentNode { node, why: failed.text }),
                    }
                });
            }
        }
        let most = (limit as usize).min(BUSY_MAX);
        let mut busy = BusyOfTenants { actors: self.busy_here(type_id, tenant, most).await?, silent: Vec::new() };
        while let Some(answer) = asked.join_next().await {
            match answer {
                Ok(Ok(others)) => busy.actors.extend(others),
                Ok(Err(silent)) => busy.silent.push(silent),
                Err(ended) => std::panic::resume_unwind(ended.into_panic()),
            }
        }
        busy.actors.sort_by_key(|(actor, _)| (std::cmp::Reverse(actor.per_second), actor.type_id, actor.key.0));
        busy.actors.truncate(most);
        busy.silent.sort_by(|one, other| one.node.cmp(&other.node));
        Ok(busy)
    }

    async fn busy_here(
        &self,
        type_id: Option<TypeId>,
        tenant: Option<u8>,
        most: usize,
    ) -> Result<Vec<(BusyActor, Option<String>)>, Failed> {
        let mut seen: Vec<(ActorId, u32)> = self.watch(type_id).await.into_iter().collect();
        seen.sort_by_key(|(id, times)| (std::cmp::Reverse(*times), id.type_id, id.key));
        let mut traced: Vec<(ActorId, u32)> = self.traced(type_id).into_iter().collect();
        traced.retain(|(id, _)| seen.iter().all(|(other, _)| other != id));
        traced.sort_by_key(|(id, times)| (std::cmp::Reverse(*times), id.type_id, id.key));
        let running: Vec<ActorId> = seen.iter().map(|(id, _)| *id).collect();
        let own = tenant.and_then(|tenant| self.router.catalog.own_ids(Tenant(tenant)));
        let is_shown = |id: &ActorId| own.as_ref().is_none_or(|own| own.contains(&id.type_id));
        let ids = seen.into_iter().chain(traced).map(|(id, _)| id).filter(is_shown);
        let ids: Vec<ActorId> = ids.take(most * COUNTED_OF_EACH).collect();
        let before = self.count(&ids).await?;
        sleep(COUNTED_FOR).await;
        let after = self.count(&Vec::from_iter(ids.iter().copied().filter(|id| before.contains_key(id)))).await?;
        let per_second = |id: &ActorId| {
            let (Some((then, had)), Some((now, has))) = (before.get(id), after.get(id)) else {
                // Its handlers are too slow for a count, which makes it the actor that the operator looks for.
                return running.contains(id).then_some(0);
            };
            let (us, messages) = (now.us().checked_sub(then.us())?, has.checked_sub(*had)?);
            (us > 0 && messages > 0).then(|| (u128::from(messages) * 1_000_000 / u128::from(us)) as u64)
        };
        let busy = |id: &ActorId| {
            let actor = BusyActor {
                type_id: self.router.registry.plain(id.type_id),
                key: id.key.into(),
                node: self.router.name.name.clone(),
                device: self.router.devices()[self.router.routes.device_of(*id)?].name.clone(),
                per_second: per_second(id)?,
            };
            Some((actor, self.router.catalog.tenant_of(id.type_id)))
        };
        Ok(ids.iter().filter_map(busy).collect())
    }

    /// Counts how often each actor was seen running on a worker.
    async fn watch(&self, type_id: Option<TypeId>) -> HashMap<ActorId, u32> {
        let mut seen = HashMap::new();
        let segments: Vec<Arc<Segment>> =
            self.router.routes.present().map(|device| device.dispatcher.lock().link().segment().clone()).collect();
        let until = Instant::now() + WATCHED_FOR;
        while Instant::now() < until {
            for segment in &segments {
                for worker in 0..segment.shape().workers as usize {
                    // The two words may come from different messages: no such actor exists then, so it is never
                    // counted.
                    let telemetry = &segment.worker(worker).telemetry;
                    let of = TypeId(telemetry.hand_type.load(Relaxed));
                    if of.0 != 0 && type_id.is_none_or(|wanted| wanted.is_type_of(of)) {
                        *seen.entry(ActorId::new(of, Key(telemetry.hand_key.load(Relaxed)))).or_default() += 1;
                    }
                }
            }
            sleep(WATCH_INTERVAL).await;
        }
        seen
    }

    /// Counts the newest traced messages of each actor. They reveal actors whose handlers are too quick to be seen running.
    fn traced(&self, type_id: Option<TypeId>) -> HashMap<ActorId, u32> {
        let (mut traced, spans) = (HashMap::new(), self.router.tracer().recent());
        let newest = spans.iter().rev().take(TRACED_MAX).filter(|span| span.kind == SpanKind::Handler);
        for span in newest.filter(|span| type_id.is_none_or(|wanted| wanted.is_type_of(span.to.type_id))) {
            *traced.entry(span.to).or_default() += 1;
        }
        traced
    }

    /// Returns how many messages the actors have handled, and when that was. Actors that do not answer are left out.
    ///
    /// # Errors
    /// The slots are too small for any answer.
    async fn count(&self, ids: &[ActorId]) -> Result<HashMap<ActorId, (Hlc, u64)>, Failed> {
        let asked = ids.iter().map(|id| {
            let (actors, id) = (self.clone(), *id);
            async move {
                match timeout(COUNT_TIMEOUT, actors.ask_actor(id, None, Inspected::NO_BYTES)).await.ok()? {
                    Ok((header, payload)) => {
                        Some(Ok((id, (Hlc(header.hlc), Form::split(Inspected::split(&payload)?.0.handled).0))))
                    }
                    Err(failed) if failed.reason() == Some(Reason::TooLarge) => Some(Err(failed)),
                    Err(_) => None,
                }
            }
        });
        let counted: JoinSet<_> = asked.collect();
        counted.join_all().await.into_iter().flatten().collect()
    }
}

fn unknown_type(id: ActorId) -> Failed {
    Failed::new(Reason::UnknownType, format!("no actor type {:?} is registered here", id.type_id))
}

fn moved() -> Failed {
    Failed::new(Reason::NoDevice, "the actor has just moved to another node: ask again")
}

fn truncated_answer() -> Failed {
    Failed::new(Code::Internal, "the device's answer is truncated")
}
