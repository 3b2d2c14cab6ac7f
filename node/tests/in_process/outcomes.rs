//! Errors say what has happened: whether a handler has run, which actor failed and why, and whether a message is durable.

use std::sync::Arc;

use ringhold::client::admin::LetterFilter;
use ringhold::client::{AskError, Client, Code, ManyError, Options, Reason};
use ringhold::config::DeviceKind;
use ringhold::node::Node;
use ringhold::rt::FaultKind;
use ringhold_cluster::state::{Command, Quota};
use ringhold_wire::tls::{Authority, Permission, Role};
use till::{Message, Reply};

use crate::disks::Disk;
use crate::ring::RingDevices;
use crate::setup::{self, Setup, types};
use crate::testkit::{PATIENCE, eventually};

#[ringhold::shared]
pub mod money {
    pub fn without(cents: i64, taken: i64) -> i64 {
        assert!(cents.strict_sub(taken) >= 0, "insufficient funds: this text is longer than the payload of a slot");
        cents - taken
    }
}

#[ringhold::actor]
pub mod till {
    use super::money::*;

    pub struct State {
        pub cents: i64,
        pub is_frozen: bool,
    }

    pub enum Message {
        Freeze {
            is_frozen: bool,
        },
        Deposit {
            cents: i64,
        },
        Transfer {
            to: u64,
            cents: i64,
        },
        /// Like `Transfer`, with the asker in a field of the message.
        Remit {
            to: u64,
            cents: i64,
        },
        Remitted {
            cents: i64,
            asker: Asker,
        },
        /// Forwards a message to an actor of no type.
        Misdirect,
        Read,
    }

    pub enum Reply {
        Has { cents: i64 },
    }

    fn deposit(state: &mut State, cents: i64) {
        assert!(!state.is_frozen, "frozen");
        state.cents += cents;
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Freeze { is_frozen } => state.is_frozen = is_frozen,
            Message::Deposit { cents } => deposit(state, cents),
            Message::Transfer { to, cents } => {
                state.cents = without(state.cents, cents);
                ctx.forward(id(to), Message::Deposit { cents });
            }
            Message::Remit { to, cents } => {
                state.cents = without(state.cents, cents);
                ctx.send(id(to), Message::Remitted { cents, asker: ctx.asker() });
            }
            Message::Remitted { cents, asker } => {
                deposit(state, cents);
                ctx.answer(asker, Reply::Has { cents: state.cents });
            }
            Message::Misdirect => ctx.forward(ctx.sender(), Message::Read),
            Message::Read => {}
        }
        ctx.reply(Reply::Has { cents: state.cents });
    }
}

const INSUFFICIENT: &str = "insufficient funds: this text is longer than the payload of a slot";

struct Bank {
    node: Node,
    authority: Authority,
    operator: Client,
    disk: Arc<Disk>,
}

impl Bank {
    async fn start(kind: DeviceKind, is_committed: bool) -> Bank {
        let authority = setup::authority();
        let disk = Disk::new();
        let mut setup = Setup::new(1, &authority, types![till::Actor]);
        setup.config.devices = setup::in_process(&[kind], 1);
        setup.config.actors.fast.extend((!is_committed).then(|| "till".into()));
        setup.devices = Arc::new(RingDevices::default());
        setup.checkpoints = Some(disk.clone());
        let node = setup.start().await;
        let operator = connect(setup::options(&node, &authority, Role::Operator)).await;
        Bank { node, authority, operator, disk }
    }

    /// Returns a client of a tenant that has used up its quota. Only its actor 0 has money.
    async fn full_tenant(&self) -> Client {
        let command = Command::SetTenant { name: "shop".into(), quota: Quota { actors: Some(4), ..Quota::default() } };
        self.node.cluster().unwrap().control().propose(command, PATIENCE).await.unwrap().unwrap();
        let options = setup::options_of(&self.node, &self.authority, "shop", Permission::Use);
        let shop = connect(options).await;
        eventually(
            "the tenant has room",
            async || shop.ask(0u64, Message::Deposit { cents: 1_000 }).await,
            Result::is_ok,
        )
        .await
        .unwrap();
        let mut keys = 1u64..;
        let create = async || shop.ask(keys.next().unwrap(), Message::Read).await.map_err(|error| error.code());
        let _ = eventually("the quota is full", create, |created| *created == Err(Code::OverQuota)).await;
        shop
    }

    /// Returns the code and the cause of each dead letter, the oldest first.
    async fn letters(&self) -> Vec<(Code, Option<String>)> {
        assert!(self.operator.settle(PATIENCE).await.unwrap().settled);
        let list = self.operator.admin().dead_letters(&LetterFilter::default(), 100).await.unwrap();
        list.letters
            .iter()
            .rev()
            .map(|each| (Code::from_number(each.letter.reason).unwrap(), list.detail(each).cause))
            .collect()
    }
}

async fn connect(options: Options) -> Client {
    Client::connect(options.with::<till::Actor>()).await.unwrap()
}

async fn cents(client: &Client, key: u64) -> i64 {
    let Reply::Has { cents } = client.ask(key, Message::Read).await.unwrap();
    cents
}

#[test]
fn a_test_learns_the_cause_of_a_fault() {
    let mut till = ringhold::testing::actor::<till::Actor>(1u64);
    let short = till.try_ask(Message::Transfer { to: 2, cents: 1 }).unwrap_err();
    assert_eq!(till.fault_cause(), Some(INSUFFICIENT));
    let overflow = till.try_ask(Message::Transfer { to: 2, cents: i64::MIN }).unwrap_err();
    assert_eq!((short.kind, overflow.kind, overflow.line), (FaultKind::Assertion, FaultKind::Overflow, short.line));
    assert_eq!(till.fault_cause(), Some("overflow"));
    till.tell(Message::Read);
    assert_eq!(till.fault_cause(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_forward_names_its_actor_and_cause_and_leaves_a_letter() {
    for is_committed in [false, true] {
        check_faults(&Bank::start(DeviceKind::Cpu, is_committed).await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_half_done_transfer_is_not_safe_to_retry() {
    check_quota(&Bank::start(DeviceKind::Cpu, true).await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_ring_kernel_has_the_same_outcomes() {
    check_faults(&Bank::start(DeviceKind::Emulated, true).await).await;
    check_quota(&Bank::start(DeviceKind::Emulated, true).await).await;
}

async fn check_faults(bank: &Bank) {
    let client = &bank.operator;
    client.ask(1u64, Message::Deposit { cents: 1_000 }).await.unwrap();
    client.ask(2u64, Message::Freeze { is_frozen: true }).await.unwrap();
    for (cents, code, cause) in
        [(1_001, Code::FaultAssertion, INSUFFICIENT), (i64::MIN, Code::FaultOverflow, "overflow")]
    {
        // The second ask gets the stored outcome.
        for _ in 0..2 {
            let error = client.idempotent(cause).ask(1u64, Message::Transfer { to: 2, cents }).await.unwrap_err();
            assert_eq!((error.code(), error.detail().cause), (code, Some(cause.into())));
            assert!(error.detail().failed_at.is_none() && error.to_string().contains(cause), "{error}");
        }
    }
    assert!(client.settle_checked(PATIENCE).await.unwrap().settled, "a direct ask leaves no letter");

    for message in [Message::Transfer { to: 2, cents: 100 }, Message::Remit { to: 2, cents: 20 }] {
        let detail = client.ask(1u64, message).await.unwrap_err().detail();
        assert_eq!(
            (detail.failed_at, detail.cause),
            (Some(("till 2".into(), Code::FaultAssertion)), Some("frozen".into()))
        );
    }
    client.tell(1u64, Message::Transfer { to: 2, cents: 3 }).await.unwrap();
    assert_eq!(bank.letters().await, vec![(Code::FaultAssertion, Some("frozen".into())); 3]);
    assert_eq!(
        crate::testkit::device(client).await.unhandled,
        [(Code::FaultAssertion as u8, 1 + 3), (Code::FaultOverflow as u8, 1)],
        "each counts once"
    );
    let error = client.settle_checked(PATIENCE).await.unwrap_err();
    let expected = "3 messages failed, most recently from till 1 to till 2: the handler faulted: frozen";
    assert!(error.code() == Code::FaultAssertion && error.to_string().starts_with(expected), "{error}");
    client.settle_checked(PATIENCE).await.expect("they were reported");

    client.ask(2u64, Message::Freeze { is_frozen: false }).await.unwrap();
    let list = client.admin().dead_letters(&LetterFilter::default(), 3).await.unwrap();
    assert!(list.letters.iter().all(|each| each.letter.payload.len() == list.letters[0].letter.payload.len()));
    assert_eq!(client.admin().retry_dead_letters(&list).await.unwrap().done, 3);
    assert_eq!((bank.letters().await, cents(client, 1).await, cents(client, 2).await), (vec![], 877, 123));

    assert_eq!(client.ask(1u64, Message::Misdirect).await.unwrap_err().code(), Code::WrongType);
    assert_eq!(bank.letters().await, [(Code::WrongType, None)]);
    let error = client.step_every(Message::Transfer { to: 1, cents: 5_000 }, 1, PATIENCE).await.unwrap_err();
    assert!(error.to_string().contains(INSUFFICIENT), "{error}");
}

async fn check_quota(bank: &Bank) {
    const NEW: u64 = 1_000_000;
    let shop = bank.full_tenant().await;
    let check = |error: AskError| {
        assert_eq!(
            (error.code(), error.detail().failed_at),
            (Code::NoReply, Some((format!("till {NEW}"), Code::OverQuota)))
        );
    };
    for message in [Message::Transfer { to: NEW, cents: 100 }, Message::Remit { to: NEW, cents: 1 }] {
        check(shop.ask(0u64, message).await.unwrap_err());
        for _ in 0..2 {
            check(shop.idempotent(format!("{message:?}")).ask(0u64, message).await.unwrap_err());
        }
        let Err(ManyError::Failed { error, .. }) = shop.step([0u64], message, PATIENCE).await else {
            panic!("no error")
        };
        check(error);
    }
    assert_eq!((cents(&shop, 0).await, bank.letters().await), (1_000 - 303, vec![(Code::OverQuota, None); 6]));
    assert_eq!(shop.settle_checked(PATIENCE).await.unwrap_err().code(), Code::OutcomeUnknown);
    bank.operator.settle_checked(PATIENCE).await.expect("the failures are another tenant's");
}

#[tokio::test(flavor = "multi_thread")]
async fn durability_and_a_refusal_that_a_replay_could_undo_wait_for_the_disk() {
    let bank = Bank::start(DeviceKind::Cpu, false).await;
    let shop = bank.full_tenant().await;
    bank.disk.fill_after(0);
    let refused = tokio::spawn(shop.ask(1_000_000u64, Message::Read));
    shop.tell(0u64, Message::Deposit { cents: 1 }).await.unwrap();
    let durable = tokio::spawn(async move { shop.make_durable().await });
    eventually("commits fail", async || bank.disk.refused(), |refused| *refused >= 2).await;
    assert!(!refused.is_finished() && !durable.is_finished());
    bank.disk.make_room();
    assert_eq!(refused.await.unwrap().unwrap_err().code(), Code::OverQuota);
    durable.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_not_called_durable_if_their_device_fails_before_a_commit() {
    let bank = Bank::start(DeviceKind::Cpu, true).await;
    let client = &bank.operator;
    client.ask(1u64, Message::Read).await.unwrap();
    client.make_durable().await.unwrap();
    bank.disk.fill_after(0);
    client.tell(1u64, Message::Deposit { cents: 1 }).await.unwrap();
    eventually("commits fail", async || bank.disk.refused(), |refused| *refused >= 1).await;
    bank.node.router().devices()[0].dispatcher.lock().give_up(Reason::NoDevice, &mut Default::default());
    assert_eq!(client.flush().await.unwrap_err().code(), Code::Interrupted);
    assert_eq!(client.make_durable().await.unwrap_err().code(), Code::ConnectionLost);
}
