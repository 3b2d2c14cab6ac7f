//! Requests that the server refuses, and the addresses that it listens on.

use std::fs;
use std::io::{Read, Write};
use std::net::Shutdown;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::Path;

use super::wire::{self, Answer};
use super::{CONFIG, Http};
use crate::testkit::Node;

pub fn guards(http: &Http) {
    let raw = |request: &str| Answer::to(http.connect(), request);
    raw("GET /actors HTTP/1.1\r\nHost: example.com\r\n\r\n").fails(403, "forbidden", "use localhost");
    for header in ["Origin: http://localhost:3000\r\n", "Origin: null\r\n", "Sec-Fetch-Site: cross-site\r\n"] {
        let answer = http.send("POST", "/actors/account/eve/ask", header, "Read");
        assert_eq!(answer.header("access-control-allow-origin"), None);
        answer.fails(403, "forbidden", "may not use this server");
    }
    raw("GET /tables/account HTTP/1.0\r\nHost: localhost\r\n\r\n").fails(400, "invalid", "HTTP/1.1");

    let padded = |bytes: usize| " ".repeat(bytes - 4) + "Read";
    http.post("/actors/account/alice/ask", padded(8 << 20)).json(200);
    http.post("/actors/account/eve/ask", padded(16 << 20)).fails(413, "too_large", "8 MiB");
    let head = "POST /actors/account/eve/ask HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n";
    raw(&format!("{head}800001\r\n{}\r\n0\r\n\r\n", padded((8 << 20) + 1))).fails(413, "too_large", "8 MiB");
    http.get("/actors/account/eve").fails(404, "no_actor", "");
}

pub fn protocol(http: &Http) {
    let mut stream = http.connect();
    stream.write_all(wire::request("POST", "/actors/account/alice/ask", "", "Read").as_bytes()).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let half_closed = Answer::to(stream, "");
    assert_eq!(half_closed.header("keep-alive"), Some("timeout=75"));
    half_closed.json(200);

    http.get(&format!("/{}", "x".repeat(70_000))).fails(414, "url_too_long", "65,534");
    http.send("GET", "/", &"X: 1\r\n".repeat(101), "").fails(431, "headers_too_large", "100 headers");
    http.send("GET", "/", &format!("X: {}\r\n", "x".repeat(300_000)), "").fails(431, "headers_too_large", "256 KiB");
    http.send("POST", "/actors/account/eve/ask", "Content-Encoding: gzip\r\n", "x").fails(
        415,
        "encoding",
        "uncompressed",
    );
    http.post("/console/unknown", "").fails(404, "not_found", "unknown");
}

pub fn connections(node: &Node) {
    let http = Http::start(node, &["--max-connections", "2"]);
    let feeds = [(); 2].map(|()| http.until("/changes/account", 200));
    http.get("/actors").fails(503, "unreachable", "--max-connections");
    http.get("/ready").json(200);
    assert!(http.get("/metrics").text(200).contains("ringhold_http_connections 2\n"));
    drop(feeds);
    // Both feed slots are free again, although there was no change to write.
    let _feeds = [(); 2].map(|()| http.until("/changes/account", 200));
}

pub fn sockets(node: &Node, folder: &Path) {
    let path = folder.join("http.sock");
    let start = || Http::spawn(&node.address, &node.folder, &["--listen", &format!("unix:{}", path.display())]);
    fs::write(&path, "mine").unwrap();
    assert!(start().err().unwrap().contains("is not a socket"));
    assert_eq!(fs::read_to_string(&path).unwrap(), "mine");
    fs::remove_file(&path).unwrap();

    let first = start().unwrap();
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(start().err().unwrap().contains("another process listens there"));
    first.0.kill();
    let second = start().unwrap();
    Answer::to(UnixStream::connect(&path).unwrap(), &wire::request("GET", "/", "", "")).json(200);
    second.0.stop();
    assert!(!path.exists());
}

#[test]
#[ignore = "slow"]
fn slow_requests_and_tables_without_checkpoints_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start_with(folder.path(), &format!("{CONFIG}enabled = \"off\"\n"));
    let http = Http::start(&node, &[]);
    let mut slow_head = http.connect();
    slow_head.write_all(b"GET / HTTP/1.1\r\n").unwrap();
    for path in ["/tables/account", "/changes/account", "/changes/account?start=all"] {
        http.get(path).fails(409, "conflict", "checkpoints.enabled");
    }
    let slow_body = "POST /actors/account/a/ask HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\nRe";
    Answer::to(http.connect(), slow_body).fails(408, "slow", "within 10 s");
    assert_eq!(slow_head.read(&mut [0]).unwrap(), 0);
}
