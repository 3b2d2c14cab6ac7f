//! Actors that emit events, on a node.

use ringhold::Key;
use ringhold::client::{Client, Code};
use ringhold::config::DeviceKind;
use ringhold_wire::tls::Role;
use tokio::time::timeout;

use crate::setup::{Setup, authority, in_process, options, types};
use crate::testkit::PATIENCE;

#[ringhold::actor]
pub mod plane {
    pub struct State {
        pub flights: u32,
    }

    pub enum Message {
        /// Faults without seats.
        Departed { delay: u32, seats: u32 },
    }

    pub enum Reply {
        Flights { count: u32 },
        Late { minutes: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Departed { delay, seats } = message;
        ctx.emit(Reply::Late { minutes: delay });
        ctx.emit(Reply::Late { minutes: delay / seats });
        state.flights += 1;
        let asker = ctx.asker();
        ctx.answer(asker, Reply::Flights { count: state.flights });
    }
}

/// Its events exceed a slot of the default size, because of their keys.
#[ringhold::actor(key = Text<40>)]
pub mod beacon {
    pub struct State {}

    pub enum Message {
        Flash,
    }

    pub enum Reply {
        Flashed { at: u64 },
    }

    pub fn handle(_state: &mut State, _message: Message, ctx: &mut Context) {
        ctx.emit(Reply::Flashed { at: ctx.now_us() });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_without_a_consumer_are_kept_and_answer_no_ask() {
    for fast in [vec![], vec!["plane".to_owned()]] {
        let authority = authority();
        let mut setup = Setup::new(1, &authority, types![plane::Actor]);
        setup.config.devices = in_process(&[DeviceKind::Cpu], 2);
        setup.config.actors.fast = fast;
        let node = setup.start().await;
        let client = Client::connect(options(&node, &authority, Role::Client).with::<plane::Actor>()).await.unwrap();
        for key in 0..10 {
            let fault = client.ask(Key(key), plane::Message::Departed { delay: 7, seats: 0 }).await.unwrap_err();
            assert_eq!(fault.code(), Code::FaultDivisionByZero);
            let reply = client.ask(Key(key), plane::Message::Departed { delay: 7, seats: 1 }).await;
            assert_eq!(reply.unwrap(), plane::Reply::Flights { count: 1 });
        }
        let mut consumer = client.consumer::<plane::Actor>("pager").await.unwrap();
        let mut received = 0;
        while received < 20 {
            received += timeout(PATIENCE, consumer.next()).await.expect("an event arrives").unwrap().events().len();
        }
        assert_eq!(received, 20);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_may_exceed_a_slot() {
    let authority = authority();
    let node = Setup::new(1, &authority, types![beacon::Actor]).start().await;
    let client = Client::connect(options(&node, &authority, Role::Client).with::<beacon::Actor>()).await.unwrap();
    client.tell("the northern cape", beacon::Message::Flash).await.unwrap();
    let mut consumer = client.consumer::<beacon::Actor>("pager").await.unwrap();
    assert_eq!(timeout(PATIENCE, consumer.next()).await.expect("it arrives").unwrap().events().len(), 1);
}
