//! Messages to every actor of a type. The simulator tests them under failures.

use std::sync::Arc;
use std::time::Duration;

use ringhold::Key;
use ringhold::client::{Client, Code, Error};
use ringhold::config::{Config, DeviceKind, Overflow};
use ringhold::node::Node;
use ringhold_cluster::state::{Command, Quota};
use ringhold_wire::tls::{Authority, Permission, Role};
use ringhold_wire::wire::LETTERS_MAX;

use crate::many::{values, worker};
use crate::ring::RingDevices;
use crate::setup::{self, Setup, types};
use crate::testkit::PATIENCE;

const ADD: worker::Message = worker::Message::Relay { left: 0 };

#[ringhold::actor(key = Text<24>)]
pub mod named {
    pub struct State {
        pub divisor: u64,
    }

    pub enum Message {
        Set { divisor: u64 },
        Divide,
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        match message {
            Message::Set { divisor } => state.divisor = divisor,
            Message::Divide => state.divisor = 12 / state.divisor,
        }
    }
}

/// Starts a node with two devices of two workers.
async fn start(adjust: impl FnOnce(&mut Config)) -> (Node, Authority, Client) {
    let authority = setup::authority();
    let mut setup = Setup::new(1, &authority, types![worker::Actor, named::Actor]);
    setup.config.devices = setup::in_process(&[DeviceKind::Cpu; 2], 2);
    setup.devices = Arc::new(RingDevices::default());
    adjust(&mut setup.config);
    let node = setup.start().await;
    let options = setup::options(&node, &authority, Role::Operator).with::<worker::Actor>().with::<named::Actor>();
    let client = Client::connect(options).await.unwrap();
    (node, authority, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_actors_get_it_in_order_and_a_tick_waits_for_what_follows() {
    check_order(|_| ()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_ring_kernel_beside_a_cpu_device_does_the_same() {
    let emulate = |config: &mut Config| config.devices.0[0].kind = DeviceKind::Emulated;
    check_faults(emulate).await;
    check_order(emulate).await;
}

async fn check_order(adjust: fn(&mut Config)) {
    let (_node, _, client) = start(adjust).await;
    client.step_every(ADD, 2, PATIENCE).await.unwrap();
    for key in 0..10u64 {
        client.tell(key, worker::Message::Set { value: 0 }).await.unwrap();
        client.tell_every(ADD).await.unwrap();
    }
    assert_eq!(values(&client, 0..10).await, [10, 9, 8, 7, 6, 5, 4, 3, 2, 1]);
    client.tell_every(worker::Message::Set { value: 0 }).await.unwrap();
    client.step_every(worker::Message::Relay { left: 199 }, 3, Duration::MAX).await.unwrap();
    let types = client.admin().actor_types().await.unwrap();
    assert_eq!((types[0].actors, types[0].handled), (10, 10 + 55 + 10 + 10 + 6_000));
    assert_eq!(values(&client, 0..10).await, [600; 10]);

    let late = client.step_every(worker::Message::Spin, 1, Duration::from_millis(100)).await.unwrap_err();
    assert_eq!((late.code(), late.key()), (Code::DeadlineExceeded, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fault_names_its_actor_and_the_others_finish_the_tick() {
    check_faults(|_| ()).await;
}

async fn check_faults(adjust: fn(&mut Config)) {
    let (_node, _, client) = start(adjust).await;
    client.tell_all(0..6u64, |key| worker::Message::Set { value: if key % 3 == 1 { 200 } else { 30 } }).await.unwrap();
    let error = client.step_every(worker::Message::Divide, 5, PATIENCE).await.unwrap_err();
    assert_eq!((error.code(), error.ticks_done(), error.key()), (Code::FaultDivisionByZero, 1, Some(Key(1))));
    let text = error.to_string();
    assert!(text.starts_with("tick 2 of 5 failed: `worker` 1 did not") && text.contains("at least 1 other"), "{text}");
    assert_eq!(values(&client, 0..6).await, [33, 0, 33, 33, 0, 33]);
    client.step_every(ADD, 1, PATIENCE).await.expect("earlier faults do not count");

    client.tell("the first of two", named::Message::Set { divisor: 1 }).await.unwrap();
    client.tell("the second of two", named::Message::Set { divisor: 0 }).await.unwrap();
    let text = client.step_every(named::Message::Divide, 1, PATIENCE).await.unwrap_err().to_string();
    assert!(text.contains("the second of two") && !text.contains("other"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_has_the_source_line_even_if_more_actors_fault_than_a_list_of_letters_holds() {
    let (_node, _, client) = start(|config| config.devices = setup::in_process(&[DeviceKind::Cpu], 1)).await;
    client.tell_all(0..2 * u64::from(LETTERS_MAX), |_| worker::Message::Set { value: 0 }).await.unwrap();
    let error = client.step_every(worker::Message::Divide, 1, PATIENCE).await.unwrap_err();
    let text = error.to_string();
    assert!(text.starts_with(&format!("`worker` {} did not", error.key().unwrap().0)), "{text}");
    assert!(text.contains("of the actor's source") && text.contains("at least 1,999 others"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_overflow_policy_drops_a_part_of_it() {
    for overflow in [Overflow::Reject, Overflow::DropNewest, Overflow::DropOldest] {
        let (_node, _, client) =
            start(|config| (config.queues.overflow, config.queues.ingress_slots) = (overflow, 256)).await;
        assert_eq!(values(&client, 0..100).await, [0; 100]);
        client.tell_every(ADD).await.unwrap();
        client.step_every(ADD, 2, PATIENCE).await.unwrap();
        assert_eq!(values(&client, 0..100).await, [3; 100], "{overflow:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn it_reaches_only_the_senders_tenant_and_needs_the_role_for_messages() {
    let (node, authority, default) = start(|_| ()).await;
    let add = Command::SetTenant { name: "acme".into(), quota: Quota::default() };
    node.cluster().unwrap().control().propose(add, PATIENCE).await.unwrap().unwrap();
    let connect = |role| Client::connect(setup::options_of(&node, &authority, "acme", role).with::<worker::Actor>());
    let (acme, observer) = (connect(Permission::Use).await.unwrap(), connect(Permission::Observe).await.unwrap());
    assert_eq!(values(&acme, 0..5).await, values(&default, 0..5).await);
    acme.step_every(ADD, 2, PATIENCE).await.unwrap();
    default.step_every(ADD, 1, PATIENCE).await.unwrap();
    assert_eq!(observer.tell_every(ADD).await.unwrap_err().code(), Code::Denied);
    assert!(matches!(acme.tell_every(named::Message::Divide).await, Err(Error::NotRegistered { .. })));
    assert_eq!([values(&acme, 0..5).await, values(&default, 0..5).await], [[2; 5], [1; 5]]);
}
