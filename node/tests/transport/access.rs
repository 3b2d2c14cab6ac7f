//! Roles, revocation, and certificates that are renewed while a node runs.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold::client::{AskError, Client, Error};
use ringhold_actor::id::Key;
use ringhold_cluster::peers::{PeerHello, PeerName};
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{
    Authority, Files, Grant, Identity, Issued, Permission, Role, SigningRequest, replace_pair, serial_of, write_folder,
};
use ringhold_wire::wire::admin;
use ringhold_wire::wire::{Close, Request};

use crate::harness::{Node, Number, frame, hello, tell};
use crate::peers::Member;

const PATIENCE: Duration = Duration::from_secs(20);

/// Issues a client certificate with this role.
fn issued(node: &Node, role: Permission) -> Issued {
    let grant = Grant { tenant: "shop".into(), role };
    let (request, key) = SigningRequest::new("test", Some(grant), &RealNetwork).unwrap();
    Issued { certificate: node.authority.sign_request(&request, &RealNetwork).unwrap(), key }
}

/// Like `issued`, but stores the certificate in a directory, as `ringhold cluster certificate` does.
fn client_with(node: &Node, folder: &Path, role: Permission) -> Identity {
    let pairs = [(Role::Client, issued(node, role))];
    write_folder(folder, node.authority.certificate(), None, &pairs, &RealNetwork).unwrap();
    Identity::load(Files::client(folder), Role::Client, &RealNetwork).unwrap()
}

#[tokio::test]
async fn a_client_does_what_its_role_allows_and_is_told_what_the_rest_needs() {
    let (node, temp) = (Node::start(Arc::new(RealNetwork)), tempfile::tempdir().unwrap());
    let connect = async |role: Permission| {
        let identity = client_with(&node, &temp.path().join(role.to_string()), role);
        Client::connect(node.options_as(identity)).await.unwrap()
    };
    let drain = || Request::Cluster(admin::Request::Drain { node: 1, draining: true });
    for role in Permission::ALL {
        let client = connect(role).await;
        client.request(Request::Status, PATIENCE).await.unwrap();
        let why = client.request(drain(), PATIENCE).await.unwrap_err().to_string();
        match role {
            Permission::Operate => assert!(why.contains("this node has nothing of the kind"), "{why}"),
            _ => assert!(why.contains(&format!("needs the role `operate`, but your certificate has `{role}`"))),
        }
        let asked = client.ask(Key(1), Number(7)).await;
        match role {
            Permission::Observe => {
                let Err(AskError::NotSent(Error::Failed(why))) = &asked else { panic!("{asked:?}") };
                assert!(why.text.contains("to send messages to actors, a client needs the role `use`"), "{why}");
            }
            _ => assert_eq!(asked.unwrap().0, 7),
        }
    }
}

/// Imitates a third-party client that does not check the role in its own certificate.
#[tokio::test]
async fn a_message_that_a_role_does_not_allow_ends_the_connection() {
    let (node, temp) = (Node::start(Arc::new(RealNetwork)), tempfile::tempdir().unwrap());
    let observer = client_with(&node, &temp.path().join("observer"), Permission::Observe);
    let (mut raw, _) = node.raw_lane_with(&observer, &hello()).await;
    raw.lane.write_all(&frame(0, &[tell(1)])).await.unwrap();
    let (code, why) = raw.closed().await;
    assert_eq!(code, Close::Refused as u64);
    assert!(why.contains("to send messages to actors, a client needs the role `use`"), "{why}");
    assert_eq!(node.ingress.count.load(SeqCst), 0);
}

#[tokio::test]
async fn a_revoked_certificate_ends_its_sessions_and_begins_none() {
    let (node, temp) = (Node::start(Arc::new(RealNetwork)), tempfile::tempdir().unwrap());
    let folder = temp.path().join("client");
    let identity = client_with(&node, &folder, Permission::Use);
    let (client, other) = (Client::connect(node.options_as(identity.clone())).await.unwrap(), node.client().await);
    client.ask(Key(1), Number(7)).await.unwrap();
    let (serial, _) = serial_of(&folder.join("client.pem")).unwrap();
    *node.ingress.revoked.lock() = Some(serial.clone());
    node.server.sessions().end_changed(|shown| shown == serial, |_| Ok(0));
    // The outcome of an ask that is in flight is unknown.
    client.ask(Key(1), Number(8)).await.unwrap_err();
    let why = client.ask(Key(1), Number(8)).await.unwrap_err().to_string();
    assert!(why.contains("was revoked"), "{why}");
    let why = Client::connect(node.options_as(identity)).await.err().unwrap().to_string();
    assert!(why.contains("was revoked: have an operator issue another"), "{why}");
    assert_eq!(other.ask(Key(1), Number(9)).await.unwrap().0, 9, "others are none the worse");
}

#[tokio::test]
async fn a_client_goes_on_with_what_its_files_hold_when_its_certificate_is_revoked() {
    let (node, temp) = (Node::start(Arc::new(RealNetwork)), tempfile::tempdir().unwrap());
    let folder = temp.path().join("client");
    let client = Client::connect(node.options_as(client_with(&node, &folder, Permission::Observe))).await.unwrap();
    client.ask(Key(1), Number(7)).await.unwrap_err();
    let (serial, _) = serial_of(&folder.join("client.pem")).unwrap();
    replace_pair(&folder, Role::Client, &issued(&node, Permission::Use), &RealNetwork).unwrap();
    *node.ingress.revoked.lock() = Some(serial.clone());
    node.server.sessions().end_changed(|shown| shown == serial, |_| Ok(0));
    let since = tokio::time::Instant::now();
    // The client keeps its previous role until it has reconnected.
    while client.ask(Key(1), Number(8)).await.is_err() {
        assert!(since.elapsed() < PATIENCE, "it does not come back with its new certificate");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn a_node_shows_its_new_certificate_to_new_connections_and_keeps_those_there_are() {
    let temp = tempfile::tempdir().unwrap();
    let folder = temp.path().join("tls");
    Authority::open_or_create(&folder, &RealNetwork).unwrap();
    let identity = Identity::load(Files::node(&folder), Role::Node, &RealNetwork).unwrap();
    let client = Identity::load(Files::client(&folder), Role::Client, &RealNetwork).unwrap();
    let hello = PeerHello::new("test", PeerName { id: [1; 16], ..PeerName::default() });
    let node = Member::start_as(&(Arc::new(RealNetwork) as _), identity.clone(), hello, "127.0.0.1:0".parse().unwrap());
    let shown = |connection: &quinn::Connection| {
        let chain = connection.peer_identity().unwrap();
        chain.downcast::<Vec<quinn::rustls::pki_types::CertificateDer<'static>>>().unwrap()[0].clone()
    };
    let before = node.raw(&client).await;
    let renewed = Authority::of(&identity).unwrap().issue(Role::Node, &RealNetwork).unwrap();
    replace_pair(&folder, Role::Node, &renewed, &RealNetwork).unwrap();
    let since = tokio::time::Instant::now();
    while shown(&node.raw(&client).await) == shown(&before) {
        assert!(since.elapsed() < PATIENCE, "it goes on showing the one from before");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(before.close_reason().is_none());
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 8, "no draft is left behind");
}
