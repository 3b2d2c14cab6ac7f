//! Records the asks to accounts and their replies, and checks the history with the Wing-Gong-Lowe checker of
//! `todc-utils`.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use parking_lot::Mutex;
use ringhold::client::Client;
use ringhold::shipped::account::{Message, Reply};
use todc_utils::{Action, Specification, WGLChecker};

/// One ask. The times are ticks of a counter that all clients share.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    pub account: u64,
    pub message: Message,
    /// `None` if the ask failed: it may have taken effect at any later time, or never.
    pub reply: Option<Reply>,
    pub called: u64,
    pub returned: u64,
}

/// The operations of all clients.
#[derive(Default)]
pub struct History {
    clock: AtomicU64,
    operations: Mutex<Vec<Operation>>,
}

impl History {
    /// Asks an account, and records the operation.
    pub async fn ask(&self, client: &Client, account: u64, message: Message) -> Option<Reply> {
        let called = self.clock.fetch_add(1, SeqCst);
        let reply = client.ask(account, message).await;
        let reply = reply.inspect_err(|why| println!("the outcome of {message:?} is unknown: {why}")).ok();
        let returned = if reply.is_some() { self.clock.fetch_add(1, SeqCst) } else { u64::MAX };
        self.operations.lock().push(Operation { account, message, reply, called, returned });
        reply
    }

    /// Returns the operations on one account, in the order in which they were recorded.
    pub fn of(&self, account: u64) -> Vec<Operation> {
        self.operations.lock().iter().filter(|operation| operation.account == account).copied().collect()
    }
}

/// The sequential specification of an account, whose state is its balance.
struct Account;

impl Specification for Account {
    type State = i64;
    type Operation = Operation;

    fn init() -> i64 {
        0
    }

    fn apply(operation: &Operation, &balance: &i64) -> (bool, i64) {
        let wanted = match operation.message {
            Message::Deposit { cents } => balance + cents,
            Message::Withdraw { cents } => balance - cents,
            Message::Read => balance,
        };
        let is_valid = match operation.reply {
            None => true,
            Some(Reply::Balance { cents }) => wanted >= 0 && cents == wanted,
            Some(Reply::Refused { short_by }) => wanted < 0 && short_by == -wanted,
        };
        (is_valid, if wanted < 0 { balance } else { wanted })
    }
}

/// Returns whether the operations on one account are linearizable.
pub fn is_linearizable(operations: &[Operation]) -> bool {
    // Each operation counts as a separate process, because a client continues after an ask with an unknown outcome.
    let mut events = Vec::new();
    for (process, operation) in operations.iter().enumerate() {
        events.push((operation.called, process, Action::Call(*operation)));
        events.push((operation.returned, process, Action::Response(*operation)));
    }
    events.sort_by_key(|(time, ..)| *time);
    let actions = events.into_iter().map(|(_, process, action)| (process, action)).collect();
    WGLChecker::<Account>::is_linearizable(todc_utils::History::from_actions(actions))
}

/// Lists the operations around the first reply that no linearization explains.
pub fn describe_violation(operations: &[Operation]) -> String {
    // The history as it was at a time: operations that had not returned yet have an unknown outcome.
    let until = |time: u64| -> Vec<Operation> {
        let pending = |operation: &Operation| Operation { reply: None, returned: u64::MAX, ..*operation };
        let called = operations.iter().filter(|operation| operation.called <= time);
        called.map(|operation| if operation.returned <= time { *operation } else { pending(operation) }).collect()
    };
    let mut answered: Vec<&Operation> = operations.iter().filter(|operation| operation.reply.is_some()).collect();
    answered.sort_by_key(|operation| operation.returned);
    let first = answered.partition_point(|operation| is_linearizable(&until(operation.returned)));
    answered[first.saturating_sub(10)..=first].iter().map(|operation| format!("{operation:?}\n")).collect()
}
