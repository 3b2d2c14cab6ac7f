//! Enrolment between nodes of this release and the previous one.

use std::sync::Weak;

use ringhold_wire::network::{BoxFuture, RealNetwork};
use ringhold_wire::tls::{Files, Identity};

use super::*;
use crate::peers::enrol::serve;
use crate::peers::{PeerHello, PeerName, PeerRefused, PeerService};

/// A cluster member. The flag is set if other members run the previous release.
struct Upgrading(bool);

impl PeerService for Upgrading {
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

    fn has_former_members(&self) -> bool {
        self.0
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
async fn a_node_joins_through_one_of_the_last_release() {
    let (temp, network, identity) = founder();
    let endpoint = listen(&network, &identity);
    let address = endpoint.local_addr().unwrap().to_string();
    let former = async {
        let (connection, mut send, mut recv) = accepted(&endpoint).await;
        // The previous release stops reading here, and hands over the authority's key.
        let request: EnrolRequest = wire::receive(&mut recv, PEER_HELLO_BYTES_MAX).await.unwrap();
        assert!(request.version_min <= 6);
        let authority = Authority::of(&identity).unwrap();
        let node = SigningRequest::for_key(Role::Node, tls::hex(&request.public_key));
        let answer = EnrolAnswer::Enrolled(Enrolled {
            authority: authority.certificate().into(),
            authority_key: authority.key_pem(),
            certificate: authority.sign_request(&node, &RealNetwork).unwrap(),
        });
        wire::send(&mut send, &answer).await.unwrap();
        let _ = send.finish();
        connection.closed().await;
    };
    let (folder, token, addresses) = (temp.path().join("second"), token(&identity), [address]);
    let (joined, ()) = tokio::join!(enrol(&network, &token, &addresses, &folder), former);
    assert!(matches!(joined.unwrap(), Outcome::Enrolled { .. }));
    for role in Role::ALL {
        Identity::load(Files::of(role, &folder), role, &RealNetwork).unwrap();
    }
}

#[tokio::test]
async fn an_address_at_which_nothing_answers_holds_up_no_other() {
    let (temp, network, identity) = founder();
    let (endpoint, token) = (listen(&network, &identity), token(&identity));
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let addresses = [silent.local_addr().unwrap(), endpoint.local_addr().unwrap()].map(|at| at.to_string());
    let member: Arc<dyn PeerService> = Arc::new(Upgrading(false));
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

#[tokio::test]
async fn a_node_of_the_last_release_joins_while_others_of_it_are_members_and_is_given_what_it_needs() {
    let (_temp, network, identity) = founder();
    let endpoint = listen(&network, &identity);
    for is_upgrading in [true, false] {
        let member: Arc<dyn PeerService> = Arc::new(Upgrading(is_upgrading));
        let service: Weak<dyn PeerService> = Arc::downgrade(&member);
        let node = async {
            let (connection, send, recv) = accepted(&endpoint).await;
            serve(&network, &identity, &service, &connection, (send, recv), &Counters::default()).await.unwrap();
        };
        let former = async {
            let to = endpoint.local_addr().unwrap();
            let config = transport::client_config(&network, &token(&identity).identity()).unwrap();
            let own = transport::client_endpoint(&network, to).unwrap();
            let connection = own.connect_with(config, to, NODE_NAME).unwrap().await.unwrap();
            let key = make_key(&*network).unwrap();
            let public_key = <[u8; 32]>::try_from(key.der_bytes()).unwrap();
            let proof = key.sign(&proof_of(&connection, &public_key)).unwrap();
            let request = EnrolRequest { version_min: 6, version_max: 6, public_key, proof };
            let (mut send, mut recv) = connection.open_bi().await.unwrap();
            send.write_all(&Preamble::new(StreamKind::Enrol).to_bytes()).await.unwrap();
            wire::send(&mut send, &request).await.unwrap();
            let _ = send.finish();
            wire::receive::<EnrolAnswer>(&mut recv, PEER_HELLO_BYTES_MAX).await.unwrap()
        };
        let ((), answer) = tokio::join!(node, former);
        match answer {
            EnrolAnswer::Enrolled(Enrolled { authority, authority_key, .. }) => {
                assert!(is_upgrading);
                Authority::handed(authority, &authority_key).unwrap().issue(Role::Client, &RealNetwork).unwrap();
            }
            EnrolAnswer::Refused(EnrolRefused::Version { node_min: 7, .. }) => assert!(!is_upgrading),
            _ => panic!("it cannot be read there"),
        }
    }
}
