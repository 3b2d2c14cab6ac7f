//! The window of a batch of asks, in paused time.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold::client::{Messages, WINDOW};
use ringhold_actor::actor::Actor;
use ringhold_actor::id::{ActorId, Key, Recipient, TypeId};
use tokio::time::sleep;

use crate::harness::{Echo, Node};
use crate::memory::MemoryNetwork;

struct Numbers;

impl Messages for Numbers {
    fn rows(&self) -> usize {
        12 * WINDOW
    }

    fn to(&self, _: usize) -> (Recipient, usize) {
        (ActorId::new(TypeId::of(Echo::NAME), Key(1)).into(), 8)
    }

    fn write(&self, row: usize, payload: &mut [u8]) {
        payload.copy_from_slice(&row.to_le_bytes());
    }
}

/// Returns the most asks that waited at a node that answers every `interval_ms`.
async fn widest(is_allowed: bool, interval_ms: u64, limit_s: u64) -> usize {
    let node = Node::start(Arc::new(MemoryNetwork::default()));
    node.ingress.allows_wide_batches.store(is_allowed, SeqCst);
    node.ingress.hold.store(true, SeqCst);
    let (client, mut widest) = (node.client().await, 0);
    let answer = async {
        loop {
            sleep(Duration::from_millis(interval_ms)).await;
            widest = widest.max(node.ingress.held.lock().len());
            node.ingress.answer_held();
        }
    };
    let batch = client
        .ask_many(&Numbers, Duration::from_secs(limit_s), |row, reply| assert_eq!(reply.unwrap(), row.to_le_bytes()));
    tokio::select! {
        biased;
        asked = batch => asked.unwrap(),
        () = answer => {}
    }
    widest
}

#[tokio::test(start_paused = true)]
async fn quick_answers_widen_the_window_and_leave_slots_for_other_asks() {
    assert_eq!(widest(true, 150, 10).await, 10_240);
}

#[tokio::test(start_paused = true)]
async fn the_window_stays_narrow_where_more_asks_could_be_refused_or_late() {
    assert_eq!(widest(false, 150, 10).await, WINDOW, "the node does not allow it");
    assert_eq!(widest(true, 400, 10).await, WINDOW, "the answers are slow");
    assert_eq!(widest(true, 150, 1).await, WINDOW, "the time limit is short");
}
