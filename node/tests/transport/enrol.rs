//! New nodes that obtain their certificates with a join token.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ringhold::client::{Client, Error as ClientError, Options};
use ringhold_cluster::enrol::{EnrolRefused, Error, Outcome, enrol};
use ringhold_cluster::peers::{PeerHello, PeerName, PeerRefused, PeerService, Peers};
use ringhold_wire::network::{Network, RealNetwork};
use ringhold_wire::tls::{Authority, Files, Identity, Role, Token};
use ringhold_wire::transport;
use ringhold_wire::wire::{self, Close, Preamble, Refused, StreamKind};

use crate::harness::{Echo, Node, closed, until};
use crate::peers::{Member, SOON, refused};

const HOUR: Duration = Duration::from_secs(3_600);

/// A node with its certificates on disk, like the first node of a cluster.
struct Founder {
    temp: tempfile::TempDir,
    network: Arc<dyn Network>,
    member: Member,
}

impl Founder {
    fn start() -> Founder {
        let network: Arc<dyn Network> = Arc::new(RealNetwork);
        let temp = tempfile::tempdir().unwrap();
        let folder = temp.path().join("founder/tls");
        fs::create_dir(temp.path().join("founder")).unwrap();
        Authority::open_or_create(&folder, &*network).unwrap();
        let member = member(&network, &folder, 1);
        Founder { temp, network, member }
    }

    fn token(&self, validity: Duration) -> Token {
        let token = Authority::of(&self.member.identity).unwrap().token("tests", validity, &*self.network).unwrap();
        // Convert the token to text and back, as when a user passes it on.
        token.to_string().parse().unwrap()
    }

    fn folder(&self, name: &str) -> PathBuf {
        self.temp.path().join(name).join("tls")
    }

    async fn enrol(&self, token: &Token, name: &str) -> Result<Outcome, Error> {
        enrol(&self.network, token, &[self.member.address()], &self.folder(name)).await
    }
}

fn node(folder: &Path) -> Identity {
    Identity::load(Files::node(folder), Role::Node, &RealNetwork).unwrap()
}

fn member(network: &Arc<dyn Network>, folder: &Path, id: u8) -> Member {
    let name = PeerName { id: [id; 16], name: format!("n{id}"), ..PeerName::default() };
    let hello = PeerHello { cluster: Some([1; 16]), ..PeerHello::new("ringhold test", name) };
    Member::start_as(network, node(folder), hello, "127.0.0.1:0".parse().unwrap())
}

fn why(outcome: Result<Outcome, Error>) -> EnrolRefused {
    match outcome.unwrap_err() {
        Error::Refused { refused, .. } => refused,
        other => panic!("not refused but: {other}"),
    }
}

#[tokio::test]
async fn a_node_joins_with_a_token_and_is_given_certificates_and_no_key() {
    let founder = Founder::start();
    let token = founder.token(HOUR);
    let outcome = founder.enrol(&token, "second").await.unwrap();
    assert_eq!(outcome, Outcome::Enrolled { by: founder.member.address() });
    assert_eq!(founder.member.counted("enrolled"), 1);
    let used = founder.member.echo.used.lock().clone();
    assert_eq!((used.len(), used[0].1), (1, token.expires().as_micros() as u64));

    let folder = founder.folder("second");
    let mut names: Vec<_> =
        fs::read_dir(&folder).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    let pairs = ["client", "node", "operator"].map(|name| [format!("{name}.key"), format!("{name}.pem")]);
    assert_eq!(names, [vec!["ca.pem".to_owned()], pairs.concat()].concat());
    assert_eq!(fs::read_dir(folder.parent().unwrap()).unwrap().count(), 1, "no draft is left behind");
    #[cfg(unix)]
    for key in ["node.key", "operator.key", "client.key"] {
        use std::os::unix::fs::PermissionsExt;
        assert_eq!(fs::metadata(folder.join(key)).unwrap().permissions().mode() & 0o777, 0o600);
    }
    let same =
        |name: &str| fs::read(folder.join(name)).unwrap() == fs::read(founder.folder("founder").join(name)).unwrap();
    assert!(same("ca.pem") && !same("node.key") && !same("operator.key") && !same("client.key"));

    // Both nodes belong to one cluster, and a client of one node is accepted by the other.
    let second = member(&founder.network, &folder, 2);
    assert_eq!(second.ask(&founder.member, b"hello").await.unwrap(), b"hello");
    assert_eq!(founder.member.ask(&second, b"hello").await.unwrap(), b"hello");
    let client = Identity::load(Files::client(&folder), Role::Client, &RealNetwork).unwrap();
    Client::connect(Options::new(founder.member.address(), client).with::<Echo>()).await.unwrap();

    let operator = Identity::load(Files::operator(&folder), Role::Operator, &RealNetwork).unwrap();
    Client::connect(Options::new(second.address(), operator).with::<Echo>()).await.unwrap();
}

#[tokio::test]
async fn a_node_is_given_the_authoritys_key_for_a_token_that_says_so_and_lets_in_others() {
    let founder = Founder::start();
    let authority = Authority::of(&founder.member.identity).unwrap();
    let for_holder = || authority.token_for_holder("tests", HOUR, &RealNetwork).unwrap();
    founder.enrol(&for_holder(), "second").await.unwrap();
    let key = |name: &str| fs::read(founder.folder(name).join("ca.key")).unwrap();
    assert!(key("second") == key("founder"));
    let second = member(&founder.network, &founder.folder("second"), 2);

    // A node without the authority's key can have certificates signed elsewhere, but can never hand out the key.
    founder.enrol(&founder.token(HOUR), "third").await.unwrap();
    let third = member(&founder.network, &founder.folder("third"), 3);
    let outcome = enrol(&founder.network, &for_holder(), &[third.address()], &founder.folder("fourth")).await;
    assert!(why(outcome).to_string().contains("join one that has it"));
    let addresses = [third.address(), second.address()];
    let outcome = enrol(&founder.network, &for_holder(), &addresses, &founder.folder("fourth")).await;
    assert_eq!(outcome.unwrap(), Outcome::Enrolled { by: second.address() });
    assert!(key("fourth") == key("founder"));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_token_is_good_once_and_until_it_expires() {
    let founder = Founder::start();
    let token = founder.token(HOUR);
    founder.enrol(&token, "second").await.unwrap();
    let text = why(founder.enrol(&token, "third").await).to_string();
    assert!(text.contains("it was used before"), "{text}");
    assert!(!founder.folder("third").exists());
    until("it is counted", || founder.member.counted("refused_enrolments") == 1).await;
    // A node that has used the token does not need to enrol again.
    assert_eq!(founder.enrol(&token, "second").await.unwrap(), Outcome::Before);

    let token = founder.token(Duration::ZERO);
    tokio::time::sleep(Duration::from_millis(2_100)).await;
    let text = why(founder.enrol(&token, "third").await).to_string();
    assert!(text.contains("the join token is valid from") && text.contains("Create another"), "{text}");
    assert_eq!(founder.member.echo.used.lock().len(), 1);
}

#[tokio::test]
#[ignore = "slow"]
async fn where_two_clocks_differ_it_is_the_clock_and_not_the_token() {
    let founder = Founder::start();
    let token = founder.token(Duration::ZERO);
    tokio::time::sleep(Duration::from_millis(2_100)).await;
    let off = |hours: i64| -> Arc<dyn Network> { Arc::new(Off(hours * 3_600_000_000)) };
    let (addresses, folder) = ([founder.member.address()], founder.folder("second"));
    let error = enrol(&off(-8), &token, &addresses, &folder).await.unwrap_err();
    assert!(matches!(&error, Error::Clocks { .. }) && error.to_string().contains("8 hours apart"), "{error}");
    // A token that the cluster considers valid is accepted, regardless of the new node's clock.
    enrol(&off(8), &founder.token(HOUR), &addresses, &folder).await.unwrap();

    let error = Authority::in_memory(&Off(-(RealNetwork.wall_us() as i64) + 5_000_000)).unwrap_err().to_string();
    assert!(error.contains("clock says 1970-01-01 00:00:0") && error.contains("at least 55 years behind"), "{error}");
}

/// The machine's network, with a clock that is ahead by this many microseconds.
#[derive(Debug)]
struct Off(i64);

impl Network for Off {
    fn wall_us(&self) -> u64 {
        RealNetwork.wall_us().saturating_add_signed(self.0)
    }
}

#[tokio::test]
async fn a_token_opens_nothing_but_an_enrolment() {
    let founder = Founder::start();
    let token = founder.token(HOUR);
    let identity = token.identity();
    // A token cannot open a client session.
    let error =
        Client::connect(Options::new(founder.member.address(), identity.clone()).with::<Echo>()).await.err().unwrap();
    assert!(matches!(&error, ClientError::Refused { refused: Refused::Token, .. }), "{error}");
    assert!(error.to_string().contains("client.pem"), "{error}");
    // It cannot open a peer connection.
    let service: Arc<dyn PeerService> = founder.member.echo.clone();
    let posing = Peers::new(founder.network.clone(), identity.clone(), Arc::downgrade(&service));
    let outcome = posing.call(&founder.member.address(), None, b"hello".into(), SOON).await;
    assert_eq!(refused(outcome), PeerRefused::Certificate);
    // It cannot open any other kind of first stream.
    for kind in [StreamKind::Request, StreamKind::Lane, StreamKind::PeerRequest] {
        let connection = founder.member.raw(&identity).await;
        let (mut send, _recv) = connection.open_bi().await.unwrap();
        send.write_all(&Preamble::new(kind).to_bytes()).await.unwrap();
        assert_eq!(closed(&connection).await.0, Close::Preamble as u64);
    }
    assert_eq!((founder.member.counted("sessions"), founder.member.counted("peers")), (0, 0));
    // Its holder is not accepted as a node.
    let any = "127.0.0.1:0".parse().unwrap();
    let posing = transport::server_endpoint(&founder.network, any, &identity, &Arc::default()).unwrap();
    tokio::spawn({
        let posing = posing.clone();
        async move {
            while let Some(incoming) = posing.accept().await {
                let _ = incoming.await;
            }
        }
    });
    let address = posing.local_addr().unwrap().to_string();
    let error = founder.member.peers.call(&address, None, b"hello".into(), SOON).await.unwrap_err();
    assert!(error.to_string().contains("certificate is not acceptable"), "{error}");
    // Afterwards the token is still valid for enrolment.
    founder.enrol(&token, "second").await.unwrap();
}

#[tokio::test]
async fn other_certificates_do_not_enrol() {
    let founder = Founder::start();
    let folder = founder.folder("founder");
    let client = Identity::load(Files::client(&folder), Role::Client, &RealNetwork).unwrap();
    for identity in [client, node(&folder)] {
        let connection = founder.member.raw(&identity).await;
        let (mut send, _recv) = connection.open_bi().await.unwrap();
        let request =
            [&Preamble::new(StreamKind::Enrol).to_bytes()[..], &[2, 0, 0, 0, wire::VERSION as u8, wire::VERSION as u8]]
                .concat();
        send.write_all(&request).await.unwrap();
        let (code, reason) = closed(&connection).await;
        assert_eq!(code, Close::Refused as u64);
        assert!(reason.contains("not a join token's"), "{reason}");
    }
    // A token from another authority is useless.
    let other = Founder::start();
    let error = founder.enrol(&other.token(HOUR), "second").await.unwrap_err();
    assert!(matches!(&error, Error::Unreachable { .. }), "{error}");
    assert!(error.to_string().contains("not of the token's cluster"), "{error}");
    // A node that is not part of a cluster issues no certificates to anyone.
    let alone = Node::start(Arc::new(RealNetwork));
    let token = alone.authority.token("alone", HOUR, &RealNetwork).unwrap();
    let addresses = [alone.server.address().to_string()];
    let outcome = enrol(&founder.network, &token, &addresses, &founder.folder("second")).await;
    assert_eq!(why(outcome), EnrolRefused::Alone);
    assert!(founder.member.echo.used.lock().is_empty());
}

#[tokio::test]
async fn a_request_that_is_not_what_it_seems_is_refused_and_uses_no_token() {
    let founder = Founder::start();
    let identity = founder.token(HOUR).identity();
    let request = |version: u16, key: [u8; 32]| {
        let request = ringhold_wire::wire::encode(&(version, version, key, vec![7u8; 64], "", "")).unwrap();
        [&Preamble::new(StreamKind::Enrol).to_bytes()[..], &request].concat()
    };
    let current = ringhold_wire::wire::VERSION;
    for (bytes, says) in [
        (request(current, [9; 32]), "not signed with its own key"),
        (request(900, [9; 32]), "a later release of Ringhold (protocol 900)"),
        (
            [
                &Preamble::new(StreamKind::Enrol).to_bytes()[..],
                &[3, 0, 0, 0, wire::VERSION as u8, wire::VERSION as u8, 9],
            ]
            .concat(),
            "not valid",
        ),
    ] {
        let connection = founder.member.raw(&identity).await;
        let (mut send, _recv) = connection.open_bi().await.unwrap();
        send.write_all(&bytes).await.unwrap();
        let (code, reason) = closed(&connection).await;
        assert_eq!(code, Close::Refused as u64, "{reason}");
        assert!(reason.contains(says), "{reason}");
    }
    assert!(founder.member.echo.used.lock().is_empty());
}

#[tokio::test]
async fn a_node_without_the_authoritys_key_says_what_to_do_and_another_is_asked() {
    let founder = Founder::start();
    let other = founder.token(HOUR);
    let authority = Authority::of(&founder.member.identity).unwrap();
    founder.enrol(&authority.token_for_holder("tests", HOUR, &RealNetwork).unwrap(), "second").await.unwrap();
    let second = member(&founder.network, &founder.folder("second"), 2);
    fs::remove_file(founder.folder("founder").join("ca.key")).unwrap();
    let text = why(founder.enrol(&other, "third").await).to_string();
    assert!(text.contains("ca.key") && text.contains("node.ringhold") && text.contains("no other node"), "{text}");
    let addresses = [founder.member.address(), second.address()];
    let outcome = enrol(&founder.network, &other, &addresses, &founder.folder("third")).await.unwrap();
    assert_eq!(outcome, Outcome::Enrolled { by: second.address() });
}

#[tokio::test]
async fn a_folder_that_has_something_else_is_left_as_it_is() {
    let founder = Founder::start();
    let token = founder.token(HOUR);
    let folder = founder.folder("second");
    fs::create_dir_all(folder.parent().unwrap()).unwrap();
    Authority::open_or_create(&folder, &RealNetwork).unwrap();
    let before = fs::read(folder.join("node.pem")).unwrap();
    let error = founder.enrol(&token, "second").await.unwrap_err();
    assert!(matches!(&error, Error::AnotherAuthority { .. }), "{error}");
    assert!(error.to_string().contains("belongs to another cluster"), "{error}");
    assert_eq!(fs::read(folder.join("node.pem")).unwrap(), before);
    fs::remove_file(folder.join("ca.pem")).unwrap();
    let error = founder.enrol(&token, "second").await.unwrap_err();
    assert!(matches!(&error, Error::NotEmpty { .. }), "{error}");
    // An empty directory is accepted.
    fs::create_dir_all(founder.folder("third")).unwrap();
    founder.enrol(&token, "third").await.unwrap();
    node(&founder.folder("third"));
}
