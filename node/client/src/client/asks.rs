//! Asks in flight: one slot each, found by the sequence number of the ask's message.

use std::collections::{BTreeSet, VecDeque};
use std::task::{Context, Poll, Waker};

use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_wire::sequence_map::SequenceMap;
use ringhold_wire::wire::Lane;
use smallvec::SmallVec;

/// Identifies an ask: the low half of its message's sequence number, which the answer carries.
pub(super) type Ticket = u32;

#[derive(Default)]
pub(super) struct Asks {
    /// By ticket.
    slots: SequenceMap<Slot>,
    /// The asks sent, in order, starting with the first that still waits for its answer.
    begun: VecDeque<u64>,
    last: u64,
    /// Answers that arrived after their ask was abandoned.
    pub late: u64,
    pub answered: u64,
}

struct Slot {
    state: State,
    number: u64,
    /// The shard of the actor that is asked.
    shard: u16,
    waker: Option<Waker>,
    header: Header,
    payload: SmallVec<[u8; 16]>,
}

/// A slot is freed only once its answer has arrived or its connection is gone: until then the node counts it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting,
    Answered,
    /// The caller no longer waits, and the answer has not arrived.
    Abandoned,
}

impl Asks {
    /// Returns whether fewer than `max` slots are taken.
    pub fn has_room(&self, max: u32) -> bool {
        self.slots.len() < max as usize
    }

    /// Takes a slot for a new ask, if fewer than `max` are taken. Sequence numbers increase.
    #[inline]
    pub fn begin(&mut self, max: u32, number: u64, shard: u16) -> Option<Ticket> {
        if !self.has_room(max) {
            return None;
        }
        let (ticket, header, payload) = (number as Ticket, Header::default(), SmallVec::new());
        self.slots.insert(ticket.into(), Slot { state: State::Waiting, number, shard, waker: None, header, payload });
        self.begun.push_back(number);
        self.last = number;
        Some(ticket)
    }

    #[inline]
    fn slot(&mut self, ticket: Ticket) -> Option<&mut Slot> {
        self.slots.get_mut(ticket.into())
    }

    #[inline]
    fn release(&mut self, ticket: Ticket) {
        self.slots.remove(ticket.into());
    }

    /// Returns the last message up to which no ask waits for its answer.
    pub fn settled(&mut self) -> u64 {
        while let Some(number) = self.begun.front().copied()
            && self.slot(number as Ticket).is_none_or(|slot| slot.state != State::Waiting)
        {
            self.begun.pop_front();
        }
        self.begun.front().map_or(self.last, |number| number - 1)
    }

    /// Counts the asks after [`Asks::settled`], answered or not.
    pub fn unsettled(&mut self) -> usize {
        self.settled();
        self.begun.len()
    }

    /// Records an answer. Returns the waker of the task that waits for it.
    pub fn complete(&mut self, ticket: Ticket, header: &Header, payload: &[u8]) -> Option<Waker> {
        match self.slots.get_mut(ticket.into()) {
            Some(slot) if slot.state == State::Waiting => {
                self.answered += 1;
                self.begun.pop_front_if(|first| *first == slot.number);
                (slot.state, slot.header) = (State::Answered, *header);
                slot.payload.extend_from_slice(payload);
                return slot.waker.take();
            }
            Some(slot) if slot.state == State::Abandoned => self.release(ticket),
            // The ask was answered before its connection was lost, and the answer arrived again.
            _ => {}
        }
        self.late += 1;
        None
    }

    /// Passes the answer to `read` if it has arrived, and then frees the slot.
    pub fn poll<R>(&mut self, ticket: Ticket, cx: &mut Context<'_>, read: impl FnOnce(&Header, &[u8]) -> R) -> Poll<R> {
        let slot = self.slot(ticket).expect("an ask keeps its slot until it has its answer");
        if slot.state != State::Answered {
            match &mut slot.waker {
                Some(waker) => waker.clone_from(cx.waker()),
                none => *none = Some(cx.waker().clone()),
            }
            return Poll::Pending;
        }
        let result = read(&slot.header, &slot.payload);
        self.release(ticket);
        Poll::Ready(result)
    }

    /// Abandons an ask.
    pub fn abandon(&mut self, ticket: Ticket) {
        match self.slot(ticket).map(|slot| slot.state) {
            Some(State::Waiting) => {
                let slot = self.slot(ticket).expect("it was there just now");
                slot.state = State::Abandoned;
                slot.waker = None;
            }
            Some(State::Answered) => self.release(ticket),
            Some(State::Abandoned) | None => {}
        }
    }

    /// Returns whether any ask still waits for its answer.
    pub fn any_waits(&self) -> bool {
        self.slots.values().any(|slot| slot.state == State::Waiting)
    }

    /// Returns the shard of this ask, if there is such an ask.
    pub fn shard(&self, ticket: Ticket) -> Option<u16> {
        self.slots.get(ticket.into()).map(|slot| slot.shard)
    }

    /// Returns the shards of the asks that wait.
    pub fn shards(&self) -> BTreeSet<u16> {
        self.slots.values().filter(|slot| slot.state == State::Waiting).map(|slot| slot.shard).collect()
    }

    /// Returns the unanswered asks of these shards, including abandoned ones.
    pub fn open(&self, of: impl Fn(u16) -> bool) -> BTreeSet<u64> {
        self.slots
            .values()
            .filter(|slot| slot.state != State::Answered && of(slot.shard))
            .map(|slot| slot.number)
            .collect()
    }

    /// Prepares the asks for a new connection, on which the messages in `gone` are not resent. Returns the asks among
    /// them that still wait, encoded for the hello.
    pub fn resume(&mut self, gone: &BTreeSet<u64>) -> Vec<u64> {
        let mut waiting = Vec::new();
        for number in gone {
            let ticket = *number as Ticket;
            match self.slot(ticket).map(|slot| slot.state) {
                Some(State::Waiting) => waiting.push(*number),
                // The node does not answer an ask that the hello leaves out.
                Some(State::Abandoned) => self.release(ticket),
                Some(State::Answered) | None => {}
            }
        }
        Lane::distances(waiting)
    }

    /// Answers these asks with `ConnectionLost`.
    pub fn lose(&mut self, which: impl Fn(u64, u16) -> bool) -> Vec<Waker> {
        let lost = self.slots.values().filter(|slot| which(slot.number, slot.shard));
        let lost: Vec<Ticket> = lost.map(|slot| slot.number as Ticket).collect();
        let mut wakers = Vec::new();
        for ticket in lost {
            let slot = self.slot(ticket).expect("it is one of those there are");
            match slot.state {
                State::Waiting => {
                    slot.state = State::Answered;
                    slot.header = Header::default().with_kind(Kind::Error).with_reason(Reason::ConnectionLost);
                    wakers.extend(slot.waker.take());
                }
                State::Abandoned => self.release(ticket),
                State::Answered => {}
            }
        }
        wakers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(len: u8) -> (Header, Vec<u8>) {
        (Header::default().with_kind(Kind::Reply), vec![len; usize::from(len)])
    }

    fn poll(asks: &mut Asks, ticket: Ticket) -> Option<(Option<Kind>, Vec<u8>)> {
        match asks.poll(ticket, &mut Context::from_waker(Waker::noop()), |h, p| (h.kind(), p.to_vec())) {
            Poll::Ready(answer) => Some(answer),
            Poll::Pending => None,
        }
    }

    #[test]
    fn an_answer_finds_its_ask_and_no_other() {
        let mut asks = Asks::default();
        let [a, b] = [1, 2].map(|number| asks.begin(2, number, 0).unwrap());
        assert_eq!(asks.begin(2, 3, 0), None, "the limit holds");
        assert_eq!(poll(&mut asks, a), None);
        let (header, payload) = reply(3);
        asks.complete(b, &header, &payload);
        assert_eq!(poll(&mut asks, a), None);
        assert_eq!(poll(&mut asks, b), Some((Some(Kind::Reply), vec![3; 3])));
        let again = asks.begin(2, 4, 0).unwrap();
        asks.complete(b, &header, &payload);
        assert_eq!((poll(&mut asks, again), asks.late), (None, 1));
    }

    #[test]
    fn an_abandoned_slot_waits_for_its_answer() {
        let mut asks = Asks::default();
        let a = asks.begin(1, 1, 0).unwrap();
        asks.abandon(a);
        assert_eq!(asks.begin(1, 2, 0), None);
        let (header, payload) = reply(1);
        asks.complete(a, &header, &payload);
        assert_eq!(asks.late, 1);
        assert!(asks.begin(1, 2, 0).is_some());
    }

    #[test]
    fn a_loss_answers_what_was_written_and_nothing_else() {
        let mut asks = Asks::default();
        let [written, abandoned, unwritten] = [1, 2, 3].map(|number| asks.begin(8, number, 0).unwrap());
        asks.abandon(abandoned);
        asks.lose(|number, _| number <= 2);
        let (kind, _) = poll(&mut asks, written).unwrap();
        assert_eq!(kind, Some(Kind::Error));
        assert_eq!(poll(&mut asks, unwritten), None);
        assert_eq!(asks.slots.len(), 1);
    }

    #[test]
    fn a_new_connection_asks_for_the_answers_of_what_does_not_come_again() {
        let mut asks = Asks::default();
        let tickets = [2, 4, 5, 9, 10].map(|number| asks.begin(8, number, u16::from(number == 9)).unwrap());
        let (header, payload) = reply(1);
        asks.complete(tickets[1], &header, &payload);
        assert_eq!(asks.settled(), 1);
        asks.complete(tickets[0], &header, &payload);
        assert_eq!(asks.settled(), 4, "all up to there have their answers, read or not");
        asks.abandon(tickets[2]);
        assert_eq!(asks.settled(), 8, "or want none");
        assert_eq!((asks.shards(), asks.open(|shard| shard == 0)), ([0, 1].into(), [5, 10].into()));
        assert_eq!(asks.resume(&[4, 5, 9].into()), [9]);
        assert_eq!(asks.slots.len(), 4, "no answer will come to what was abandoned");
    }
}
