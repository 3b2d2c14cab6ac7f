use std::sync::Weak;

use ringhold_wire::network::{BoxFuture, RealNetwork};
use ringhold_wire::tls::{Files, Identity};

use super::*;
use crate::peers::enrol::serve;
use crate::peers::{PeerHello, PeerName, PeerRefused, PeerService};

struct Member;

impl PeerService for Member {
    fn about(&self) -> PeerHello {
        PeerHello::new("test", PeerName::default())
    }

    fn judge(&self, _: &PeerHello, _: SocketAddr) -> Result<(), PeerRefused> {
        Ok(())
    }

    fn answer(&self, _: PeerName, _: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, String>> {
        Box::pin(async { Err("it is not asked".into()) })
    }

    fn use_token(&self, _: Vec<u8>, _: u64) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }
}

fn founder() -> (tempfile::TempDir, Arc<dyn Network>, Identity) {
    let network: Arc<dyn Network> = Arc::new(RealNetwork);
    let temp = tempfile::tempdir().unwrap();
    Authority::open_or_create(&temp.path().join("tls"), &*network).unwrap();
    let identity = Identity::load(Files::node(&temp.path().join("tls")), Role::Node, &*network).unwrap();
    (temp, network, identity)
}

fn listen(network: &Arc<dyn Network>, identity: &Identity) -> quinn::Endpoint {
    transport::server_endpoint(network, "127.0.0.1:0".parse().unwrap(), identity, &Arc::default()).unwrap()
}

fn token(identity: &Identity) -> Token {
    Authority::of(identity).unwrap().token("c", std::time::Duration::from_secs(60), &RealNetwork).unwrap()
}

/// Accepts the next connection and its first stream, and reads the preamble.
async fn accepted(endpoint: &quinn::Endpoint) -> (Connection, quinn::SendStream, quinn::RecvStream) {
    let connection = endpoint.accept().await.unwrap().await.unwrap();
    let (send, mut recv) = connection.accept_bi().await.unwrap();
    wire::read_exact(&mut recv, &mut [0; wire::PREAMBLE_BYTES]).await.unwrap();
    (connection, send, recv)
}

#[tokio::test]
async fn an_address_at_which_nothing_answers_holds_up_no_other() {
    let (temp, network, identity) = founder();
    let (endpoint, token) = (listen(&network, &identity), token(&identity));
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let addresses = [silent.local_addr().unwrap(), endpoint.local_addr().unwrap()].map(|at| at.to_string());
    let member: Arc<dyn PeerService> = Arc::new(Member);
    let service: Weak<dyn PeerService> = Arc::downgrade(&member);
    let node = async {
        let (connection, send, recv) = accepted(&endpoint).await;
        serve(&network, &identity, &service, &connection, (send, recv), &Counters::default()).await.unwrap();
    };
    let (began, folder) = (std::time::Instant::now(), temp.path().join("second"));
    let (joined, ()) = tokio::join!(enrol(&network, &token, &addresses, &folder), node);
    assert!(matches!(joined.unwrap(), Outcome::Enrolled { by } if by == addresses[1]));
    assert!(began.elapsed() < HANDSHAKE_DEADLINE, "it waited for the other one");
}

#[test]
fn refusals_of_another_protocol_keep_their_encoding() {
    let encoded = |refused| wire::encode(&EnrolAnswer::Refused(refused)).unwrap().split_off(4);
    assert_eq!(encoded(EnrolRefused::Version { new: Protocol(1, 2), node: Protocol(3, 4) }), [0, 0, 1, 2, 3, 4]);
    assert_eq!(encoded(Mismatch::Older("a".into()).into()), [0, 5, 1, b'a']);
}
