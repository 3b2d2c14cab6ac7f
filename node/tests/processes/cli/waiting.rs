//! A node that is slow to start, as monitors see it: over HTTP, on its port, and through systemd.

use std::fs;
use std::net::UdpSocket;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Stdio;

use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::Authority;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::{command, run, scratch};
use crate::testkit::PATIENCE;
use crate::testkit::net::{free_address, get};

/// The socket on which systemd receives notifications from its services.
struct Systemd(UnixDatagram);

impl Systemd {
    fn listen(path: &Path) -> Systemd {
        let socket = UnixDatagram::bind(path).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        Systemd(socket)
    }

    /// Waits for this notification, and returns all notifications received up to then.
    #[track_caller]
    fn hears(&self, news: &str) -> String {
        let (mut all, mut bytes) = (String::new(), [0; 4096]);
        while !all.contains(news) {
            let len = self.0.recv(&mut bytes).unwrap_or_else(|e| panic!("no `{news}` but {all}: {e}"));
            all += &String::from_utf8_lossy(&bytes[..len]);
        }
        all
    }
}

#[test]
#[ignore = "slow"]
fn a_node_that_waits_for_others_lives_and_says_so_from_the_first_moment() {
    let folder = scratch();
    Authority::open_or_create(&folder.path().join("tls"), &RealNetwork).unwrap();
    // No node admits it to a cluster: this socket never answers.
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let (address, health) = (free_address().to_string(), free_address());
    let config = format!(
        "[node]\nlisten = \"{address}\"\njoin = [\"{}\"]\n[health]\nlisten = \"{health}\"\n\
         [tls]\nca_file = \"tls/ca.pem\"\ncertificate_file = \"tls/node.pem\"\nkey_file = \"tls/node.key\"\n",
        silent.local_addr().unwrap()
    );
    fs::write(folder.path().join("node.toml"), config).unwrap();
    let systemd = Systemd::listen(&folder.path().join("notify"));
    let mut node = command(folder.path(), &["node", "start", "--config", "node.toml"])
        .env("NOTIFY_SOCKET", folder.path().join("notify"))
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let waits = "it waits for one of the nodes in `node.join`";
    let told = systemd.hears(&format!("STATUS=starting: {waits}"));
    assert!(told.starts_with("WATCHDOG=1\n") && !told.contains("READY=1"), "{told}");

    assert_eq!(get(health, "/live"), (200, json!({"live": true, "reasons": []})));
    let says_so = |what: &str, answer: &Value| {
        let why = answer["reasons"][0].as_str().unwrap();
        // The second reason follows the first attempt to join, which takes three seconds.
        let is_given = |reason: &str| why.starts_with(&format!("the node is starting: {reason}"));
        assert!(answer[what] == false && (is_given(waits) || is_given("it waits to be admitted")), "{answer}");
    };
    for what in ["ready", "serving"] {
        let (status, answer) = get(health, &format!("/{what}"));
        assert_eq!(status, 503);
        says_so(what, &answer);
    }
    assert_eq!(get(health, "/devices"), (503, json!({"devices": []})));
    let at = ["--tls", "tls", "--address", &address];
    says_so("ready", &run(folder.path(), &[&["health", "ready", "--json"], &at[..]].concat()).ends(1).json());
    // Since the health request, the start has been running for a noticeable time.
    let status = run(folder.path(), &[&["status"], &at[..]].concat()).ends(3).says("still starting (it waits ");
    status.says("; it began ").says("wait, and try again");

    kill_process(Pid::from_child(&node), Signal::TERM).unwrap();
    assert!(node.wait().unwrap().success());
}

#[test]
#[ignore = "slow"]
fn systemd_hears_that_a_node_serves_and_how_long_it_may_drain() {
    let folder = scratch();
    let systemd = Systemd::listen(&folder.path().join("notify"));
    let mut node = command(folder.path(), &["node", "start", "--listen", "127.0.0.1:0"])
        .env("NOTIFY_SOCKET", folder.path().join("notify"))
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    systemd.hears("READY=1\nSTATUS=serving clients\n");
    kill_process(Pid::from_child(&node), Signal::TERM).unwrap();
    systemd.hears("STOPPING=1\nEXTEND_TIMEOUT_USEC=45000000\n");
    assert!(node.wait().unwrap().success());
}
