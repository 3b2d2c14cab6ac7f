//! Success means durable, and a failure cannot pass for a result.

use std::sync::Arc;
use std::time::Duration;

use ringhold::client::admin::LetterFilter;
use ringhold::client::{Client, Code, Options};
use ringhold::node::Node;
use ringhold::{Key, Registry};
use ringhold_actor::outbox::SHARDS;
use ringhold_storage::dead_letters::InMemory;
use ringhold_wire::tls::{Authority, Role};

use crate::disks::Disk;
use crate::outcomes::till::{self, Message, Reply};
use crate::setup::{self, Setup, types};
use crate::testkit::{self, PATIENCE, eventually};

const DEPOSIT: Message = Message::Deposit { cents: 1 };

/// Describes a node that commits only when something waits for that.
fn lazy(id: u8, authority: &Authority, is_fast: bool) -> Setup {
    let mut setup = Setup::new(id, authority, types![till::Actor]);
    setup.config.actors.fast.extend(is_fast.then(|| "till".into()));
    setup.config.checkpoints.interval = Duration::from_secs(600);
    setup.config.checkpoints.committed_interval = Duration::from_secs(600);
    setup.config.node.lease = Duration::from_secs(60);
    setup.letters = Arc::new(InMemory::new(10));
    setup
}

fn options(node: &Node, authority: &Authority) -> Options {
    setup::options(node, authority, Role::Operator).with::<till::Actor>()
}

async fn connect(node: &Node, authority: &Authority) -> Client {
    Client::connect(options(node, authority)).await.unwrap()
}

async fn cents(client: &Client, key: u64) -> i64 {
    let Reply::Has { cents } = client.ask(key, Message::Read).await.unwrap();
    cents
}

async fn freeze(client: &Client, key: u64, is_frozen: bool) {
    client.ask(key, Message::Freeze { is_frozen }).await.unwrap();
    client.make_durable().await.unwrap();
}

/// Makes one deposit through the call with this name.
async fn deposit(client: &Client, call: &str) {
    if matches!(call, "flush" | "flush_to" | "settle" | "make_durable" | "close") {
        client.tell(1u64, DEPOSIT).await.unwrap();
    }
    match call {
        "ask" => _ = client.ask(1u64, DEPOSIT).await.unwrap(),
        "ask and close" => {
            client.ask(1u64, DEPOSIT).await.unwrap();
            client.clone().close().await.unwrap();
        }
        "keyed tell" => client.idempotent("once").tell(1u64, DEPOSIT).await.unwrap(),
        "step_every" => client.step_every(DEPOSIT, 1, PATIENCE).await.unwrap(),
        "flush" => client.flush().await.unwrap(),
        "flush_to" => client.flush_to(&[Key(1)]).await.unwrap(),
        "settle" => assert!(client.settle(PATIENCE).await.unwrap().settled),
        "make_durable" => client.make_durable().await.unwrap(),
        "close" => client.clone().close().await.unwrap(),
        other => unreachable!("{other}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_after_a_successful_call_loses_nothing() {
    let of_committed = ["ask", "flush", "flush_to", "settle", "step_every", "keyed tell", "close"];
    let of_fast = ["make_durable", "close", "ask and close"];
    for (is_fast, calls) in [(false, &of_committed[..]), (true, &of_fast[..])] {
        let authority = setup::authority();
        let setup = lazy(1, &authority, is_fast);
        let mut node = setup.start().await;
        for (expected, call) in (1..).zip(calls) {
            deposit(&connect(&node, &authority).await, call).await;
            drop(node);
            node = setup.start().await;
            assert_eq!(cents(&connect(&node, &authority).await, 1).await, expected, "{call}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_disk_only_the_flush_of_a_fast_type_succeeds() {
    for is_fast in [false, true] {
        let authority = setup::authority();
        let disk = Disk::new();
        let mut setup = lazy(1, &authority, is_fast);
        setup.checkpoints = Some(disk.clone());
        let node = setup.start().await;
        disk.fill_after(0);
        if is_fast {
            deposit(&connect(&node, &authority).await, "flush").await;
        }
        let impatient = Options { stuck_after: Duration::from_millis(200), ..options(&node, &authority) };
        let client = Client::connect(impatient).await.unwrap();
        client.tell(1u64, DEPOSIT).await.unwrap();
        if !is_fast {
            assert_eq!(client.flush().await.unwrap_err().code(), Code::Interrupted);
        }
        let error = client.close().await.unwrap_err();
        assert!(error.code() == Code::Interrupted && error.to_string().contains("may be lost"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_type_that_its_program_registers_as_fast_can_be_configured_as_committed() {
    let authority = setup::authority();
    let mut setup = Setup::new(1, &authority, || {
        let mut registry = Registry::new();
        registry.register_fast::<till::Actor>().unwrap();
        registry
    });
    assert_eq!(connect(&setup.start().await, &authority).await.welcome().fast_types, ["till"]);
    setup.config.actors.committed.push("till".into());
    assert!(connect(&setup.start().await, &authority).await.welcome().fast_types.is_empty());
    setup.config.actors.fast.push("tilt".into());
    assert!(setup.try_start().await.err().unwrap().to_string().contains("actors.fast names `tilt`"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_fast_type_is_not_checkpointed_at_the_interval_of_an_idle_committed_one() {
    let authority = setup::authority();
    let mut setup = lazy(1, &authority, true);
    setup.types = types![till::Actor, ringhold::shipped::counter::Actor];
    setup.config.checkpoints.committed_interval = Duration::from_millis(1);
    let node = setup.start().await;
    let client = Client::connect(options(&node, &authority).with::<ringhold::shipped::counter::Actor>()).await.unwrap();
    let epoch = async || testkit::device(&client).await.checkpoints.unwrap().epoch;
    let before = epoch().await;
    for _ in 0..20 {
        client.ask(1u64, DEPOSIT).await.unwrap();
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let after = epoch().await;
    assert!(after - before <= 1, "only a checkpoint from the node's start may still be counted");
    client.tell(1u64, ringhold::shipped::counter::Message::Add { amount: 1 }).await.unwrap();
    eventually("the tell is committed", epoch, |now| *now > after).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checked_settle_finds_the_failures_of_its_client_among_any_number_of_letters() {
    for is_fast in [false, true] {
        let authority = setup::authority();
        let setups = [1, 2].map(|id| lazy(id, &authority, is_fast));
        let a = setups[0].start_member(None).await;
        let b = setups[1].start_member(Some(&a)).await;
        a.migrator().migrate_to((0..SHARDS).collect(), 1).await.unwrap();
        let (job, other) = (connect(&a, &authority).await, connect(&b, &authority).await);
        freeze(&other, 1, true).await;
        job.tell_all([1u64; 3], |_| DEPOSIT).await.unwrap();
        job.settle(PATIENCE).await.unwrap();
        other.tell_all([1u64; 1_100], |_| DEPOSIT).await.unwrap();
        for (client, failed) in [(&other, "1,100"), (&job, "3")] {
            let error = client.settle_checked(PATIENCE).await.unwrap_err();
            let expected =
                format!("{failed} messages failed, most recently from a client to till 1: the handler faulted: frozen");
            assert!(error.code() == Code::FaultAssertion && error.to_string().starts_with(&expected), "{error}");
            client.settle_checked(PATIENCE).await.expect("they were reported");
        }
        connect(&a, &authority).await.settle_checked(PATIENCE).await.expect("it has sent nothing");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checked_settle_finds_the_failures_from_before_a_restart_once() {
    for is_fast in [false, true] {
        let authority = setup::authority();
        let mut setup = lazy(1, &authority, is_fast);
        let node = setup.start().await;
        setup.config.node.listen = node.address();
        let client = connect(&node, &authority).await;
        freeze(&client, 1, true).await;
        deposit(&client, "settle").await;
        client.settle_checked(PATIENCE).await.unwrap_err();
        deposit(&client, "settle").await;
        assert!(node.drain().await.complete);
        let _node = setup.start().await;
        let error = client.settle_checked(PATIENCE).await.unwrap_err();
        assert!(error.to_string().starts_with("1 message failed"), "{error}");
        client.settle_checked(PATIENCE).await.expect("it was reported");
    }
}

async fn retry_all(client: &Client) -> Result<u64, Code> {
    let admin = client.admin();
    let list = admin.dead_letters(&LetterFilter::default(), 0).await.unwrap();
    admin.retry_dead_letters(&list).await.map(|outcome| outcome.done).map_err(|error| error.code())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_letter_that_is_not_durable_stays_until_its_retried_message_is() {
    let authority = setup::authority();
    let disk = Disk::new();
    let mut setup = lazy(1, &authority, true);
    setup.checkpoints = Some(disk.clone());
    let node = setup.start().await;
    let client = connect(&node, &authority).await;
    freeze(&client, 1, true).await;
    deposit(&client, "settle").await;
    freeze(&client, 1, false).await;
    disk.fill_after(0);
    let retry = || {
        let client = client.clone();
        tokio::spawn(async move { retry_all(&client).await })
    };
    let first = retry();
    eventually("commits fail", async || disk.refused(), |refused| *refused >= 1).await;
    assert_eq!((first.is_finished(), setup.letters.count()), (false, 1));
    let second = retry();
    disk.make_room();
    let _ = (first.await.unwrap(), second.await.unwrap());
    retry_all(&client).await.unwrap();
    drop((client, node));

    let node = setup.start().await;
    assert_eq!((cents(&connect(&node, &authority).await, 1).await, setup.letters.count()), (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_to_which_an_actor_has_moved_commits_its_retried_letter() {
    let authority = setup::authority();
    let setups = [1, 2].map(|id| lazy(id, &authority, true));
    let a = setups[0].start_member(None).await;
    let b = setups[1].start_member(Some(&a)).await;
    let client = connect(&a, &authority).await;
    freeze(&client, 1, true).await;
    deposit(&client, "settle").await;
    a.migrator().migrate_to((0..SHARDS).collect(), 1).await.unwrap();
    freeze(&client, 1, false).await;
    let epoch = || b.router().devices()[0].dispatcher.lock().journal.epoch();
    let before = epoch();
    assert_eq!(retry_all(&client).await, Ok(1));
    assert!(epoch() > before);
    assert_eq!((cents(&client, 1).await, setups[0].letters.count()), (1, 0));
}

#[ringhold::actor]
mod office {
    pub struct State {
        pub sold: u64,
    }

    pub enum Message {
        Buy,
    }

    pub enum Reply {
        Ticket { digits: [u64; 380] },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Buy => state.sold += 1,
        }
        ctx.reply(Reply::Ticket { digits: [state.sold; 380] });
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_ask_whose_reply_is_too_large_for_a_gpu_is_refused_before_its_handler_runs() {
    let authority = setup::authority();
    let mut setup = Setup::new(1, &authority, types![office::Actor]);
    setup.config.devices = setup::in_process(&[ringhold::config::DeviceKind::Emulated], 1);
    setup.devices = std::sync::Arc::new(crate::ring::RingDevices::default());
    let node = setup.start().await;
    let options = setup::options(&node, &authority, Role::Operator).with::<office::Actor>();
    let client = Client::connect(options).await.unwrap();
    let mut asks = client.asks([(1u64, office::Message::Buy); 100], 100);
    while let Some((_, answer)) = asks.next().await {
        let error = answer.unwrap_err();
        assert!(
            error.code() == Code::TooLarge
                && error.to_string().contains("takes 3048 bytes, and the limit on a GPU is 3036"),
            "{error}"
        );
    }
    let keyed = client.idempotent("once").ask(1u64, office::Message::Buy).await.unwrap_err();
    assert_eq!((keyed.code(), keyed.detail().failed_at), (Code::TooLarge, None));
    client.tell(1u64, office::Message::Buy).await.unwrap();
    client.settle_checked(PATIENCE).await.unwrap();
    assert_eq!(client.admin().actor_types().await.unwrap()[0].handled, 1, "only the tell");
}
