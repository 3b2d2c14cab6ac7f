//! A delivery reports exactly the tells that became dead letters.

use ringhold::client::delivery::Delivery;
use ringhold::client::{Client, Reason, in_trace};
use ringhold::config::DeviceKind;
use ringhold::{ActorId, Key};
use ringhold_actor::actor::Actor;
use ringhold_actor::json::{self, TypeNames};
use ringhold_wire::tls::Role;
use serde_json::json;

use crate::many::worker;
use crate::setup::{self, Setup, types};

const TELLS: u64 = 3_000;
/// In a recorded trace, a marker takes a message number before each tell.
const TRACE: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn faults_are_reported_in_both_grades_although_the_cluster_is_never_idle() {
    let (schema, authority) = (worker::Actor::schema(), setup::authority());
    // The first faults. The second would never answer an ask.
    let payloads =
        ["Divide", "Keep"].map(|name| json::to_bytes(&schema.message, &json!(name), &TypeNames::default()).unwrap());
    for fast in [Vec::new(), vec![schema.name.clone()]] {
        let mut setup = Setup::new(1, &authority, types!(worker::Actor));
        setup.config.devices = setup::in_process(&[DeviceKind::Cpu; 2], 1);
        setup.config.actors.fast = fast;
        let node = setup.start().await;
        let client =
            Client::connect(setup::options(&node, &authority, Role::Client).with::<worker::Actor>()).await.unwrap();
        client.tell(TELLS, worker::Message::Spin).await.unwrap();
        client.tell(TELLS + 1, worker::Message::Divide).await.unwrap();

        let mut delivery = Delivery::new(&client);
        for row in 0..TELLS {
            let told = delivery.tell(ActorId::new(schema.type_id(), Key(row)).into(), &payloads[row as usize % 2]);
            if row % 7 == 0 { in_trace(TRACE, told).unwrap().await } else { told.await }.unwrap();
        }
        delivery.finish().await.unwrap();
        let mut refused = Vec::new();
        delivery.refused(|row, reason| refused.push((row, reason)));
        assert!(refused.into_iter().eq((0..TELLS).step_by(2).map(|row| (row, Reason::FaultDivisionByZero))));
        assert_eq!((delivery.durable(), delivery.doubt()), (TELLS, None));
    }
}
