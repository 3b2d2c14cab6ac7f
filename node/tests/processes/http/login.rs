//! A gateway with `--login`: tokens, their tenants and roles, HTTPS, and other origins.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{self, Authority, Files, Identity, NODE_NAME, Role};
use serde_json::{Value, json};

use super::wire::{self, Answer};
use super::{CONFIG, Http, bearer, cli, command, token};
use crate::testkit::{self, Node};

const ASK: &str = "/actors/account/alice/ask";

#[test]
#[ignore = "slow"]
fn tokens_act_with_their_own_tenant_and_role_until_they_are_revoked() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start_with(folder.path(), CONFIG);
    cli(&node, &["cluster", "tenant", "shop", "--yes"]);
    let viewer = folder.path().join("viewer");
    cli(&node, &["cluster", "certificate", "--role", "observe", "--out", viewer.to_str().unwrap()]);
    // The gateway's own certificate allows less than the tokens do.
    let flags = ["--login", "--tls", viewer.to_str().unwrap(), "--allow-origin", "https://app.example.com"];
    let http = Http::start(&node, &flags);
    let (till, bank) = (token(&node, "till", "use", "shop"), token(&node, "bank", "use", "default"));

    strangers(&http, &node, folder.path(), &till);
    tenants_and_roles(&http, &node, &till, &bank);
    origins(&http, &till);
    monitoring(&http);
    revocation(&http, &node, &till, &bank);

    let log = http.0.stop();
    assert!(!log.contains("panicked"), "{log}");
    let secret = &till["rhat1-".len()..][..40];
    let audit = ["audit.log", "issued.log"].map(|name| fs::read_to_string(node.folder.join(name)).unwrap()).concat();
    assert!(![log, node.log(), audit].concat().contains(secret));
}

fn strangers(http: &Http, node: &Node, folder: &Path, valid: &str) {
    for path in ["/", "/actors", "/tables/account", "/changes/account", "/openapi.json", "/console/cluster"] {
        let answer = http.get(path);
        assert!(answer.header("www-authenticate").unwrap().starts_with("Bearer"));
        answer.fails(401, "unauthorized", "has no token");
    }
    http.get(&format!("/actors?access_token={valid}")).fails(401, "unauthorized", "has no token");
    http.post("/console/operate/backup", "{}").fails(401, "unauthorized", "has no token");
    assert_eq!(http.post(ASK, "Read").header("connection"), Some("close"), "the body is not read");
    http.send("GET", "/", "Accept: text/html\r\n", "").text(200);
    http.get("/console/main.js").text(200);

    let other = folder.join("other");
    Authority::open_or_create(&other, &RealNetwork).unwrap();
    let create = ["http", "token", "create", "--name", "x", "--role", "operate"];
    let made = |more: &[&str]| cli(node, &[&create[..], more].concat())["token"].as_str().unwrap().to_owned();
    let foreign = made(&["--authority", other.to_str().unwrap(), "--valid", "30d"]);
    for (token, words) in
        [("hunter2", "not an access token"), (&valid[..200], "truncated"), (&foreign[..], "another cluster")]
    {
        http.send("POST", ASK, &bearer(token), "Read").fails(401, "unauthorized", words);
    }
    assert!(http.get("/metrics").text(200).contains("ringhold_http_tokens 0\n"), "an invalid token takes no place");
    let brief = bearer(&made(&["--valid", "1s"]));
    let is_expired = |mut answer: Answer| answer.status == 401 && answer.rest().unwrap().contains("expired at");
    testkit::until("the expiry", || is_expired(http.send("GET", "/actors", &brief, "")).then_some(()));

    let misspelt = [&create[..], &["--tenant", "shpo"]].concat();
    let (code, stdout, _) = testkit::run(&mut command(&node.address, &node.folder, &misspelt));
    assert!(code == 2 && stdout.contains("did you mean `shop`"), "{stdout}");
}

fn tenants_and_roles(http: &Http, node: &Node, till: &str, bank: &str) {
    let (till, bank) = (bearer(till), bearer(bank));
    let deposit = |token: &str, cents: i64| {
        http.until_with("/actors", token, 200);
        http.send("POST", ASK, token, &json!({"Deposit": {"cents": cents}}).to_string()).json(200)
    };
    assert_eq!(deposit(&till, 5)["Balance"]["cents"], 5);
    assert_eq!(deposit(&bank, 700)["Balance"]["cents"], 700);
    assert_eq!(http.send("GET", "/tables/account?columns=balance", &till, "").lines(), [json!({"balance": 5})]);
    assert_eq!(http.send("GET", "/tables/account?columns=balance", &bank, "").lines(), [json!({"balance": 700})]);
    let actors = |token: &str| http.send("GET", "/actors/account", token, "").json(200)["actors"].take();
    testkit::until("the default tenant counts all actors", || (actors(&bank) == 2).then_some(()));
    assert_eq!(actors(&till), 1, "a tenant sees no count that includes others");
    http.send("GET", "/tables/account?tenant=default", &till, "").fails(403, "denied", "`shop`");
    http.send("GET", "/tables/account?tenant=shop", &bank, "").fails(403, "denied", "`operate`");
    let feed = http.send("GET", "/changes/account?tenant=shop&start=all", &bank, "");
    assert!(feed.header("www-authenticate").unwrap().ends_with("error=\"insufficient_scope\""));
    feed.fails(403, "denied", "`operate`");
    http.send("POST", &format!("{ASK}?tenant=shop"), &till, "Read").json(200);
    http.send("POST", &format!("{ASK}?tenant=shop"), &bank, "Read").fails(403, "denied", "own tenant");
    http.send("GET", "/console/events", &bank, "").fails(403, "denied", "`operate`");

    let wall = bearer(&token(node, "wall", "observe", "shop"));
    assert_eq!(http.until_with("/actors/account/alice", &wall, 200).json(200)["state"]["balance"], 5);
    http.send("POST", ASK, &wall, "Read").fails(403, "denied", "has `observe`");
    http.send("DELETE", "/actors/account/alice", &wall, "").fails(403, "denied", "has `observe`");

    http.send("DELETE", "/actors/account/alice", &till, "").json(200);
    http.send("GET", "/actors/account/alice", &till, "").fails(404, "no_actor", "");
    assert_eq!(deposit(&bank, 1)["Balance"]["cents"], 701);
    let audited: Value = testkit::until("the audit log", || {
        let log = fs::read_to_string(node.folder.join("audit.log")).unwrap();
        serde_json::from_str(log.lines().find(|line| line.contains("StopActor"))?).ok()
    });
    assert!(audited["subject"] == "till (token)" && audited["tenant"] == "shop", "{audited}");

    let document = http.send("GET", "/openapi.json", &till, "").json(200);
    assert_eq!(document["components"]["securitySchemes"]["token"]["scheme"], "bearer");
}

fn origins(http: &Http, token: &str) {
    let page = "Origin: https://app.example.com\r\nSec-Fetch-Site: cross-site\r\n";
    let preflight = http.send("OPTIONS", ASK, page, "");
    assert_eq!(preflight.status, 204);
    assert!(preflight.header("access-control-allow-headers").unwrap().contains("authorization"));
    let traced =
        http.send("OPTIONS", ASK, &format!("{page}Access-Control-Request-Headers: authorization,baggage\r\n"), "");
    assert_eq!(traced.header("access-control-allow-headers"), Some("authorization,baggage"));
    for (headers, status) in [(page.to_owned(), 401), (format!("{page}{}", bearer(token)), 200)] {
        let answer = http.send("POST", ASK, &headers, "Read");
        assert!(answer.header("access-control-expose-headers").unwrap().contains("www-authenticate"));
        assert_eq!(
            (answer.status, answer.header("access-control-allow-origin")),
            (status, Some("https://app.example.com"))
        );
    }
    let other = format!("Origin: https://example.org\r\n{}", bearer(token));
    http.send("POST", ASK, &other, "Read").fails(403, "forbidden", "--allow-origin");
    let elsewhere = format!("GET /actors HTTP/1.1\r\nHost: gateway.example.com\r\n{}\r\n", bearer(token));
    Answer::to(http.connect(), &elsewhere).json(200);
}

fn monitoring(http: &Http) {
    assert_eq!(http.get("/ready").json(200), json!({"ready": true}));
    let metrics = http.get("/metrics").text(200);
    for line in [
        "ringhold_http_requests_total{route=\"tables\",status=\"403\"} 2\n",
        "ringhold_http_request_seconds_count{route=\"tables\"} 5\n",
        "ringhold_http_ready 1\n",
    ] {
        assert!(metrics.contains(line), "{line}{metrics}");
    }
}

fn revocation(http: &Http, node: &Node, till: &str, bank: &str) {
    let state_of = |name: &str| {
        let listed = cli(node, &["http", "token", "list"]);
        listed["tokens"].as_array().unwrap().iter().find(|token| token["name"] == name).unwrap()["state"].clone()
    };
    assert_eq!((state_of("till"), state_of("x")), (json!("valid"), json!("expired")));
    let mut feed = http.get(&format!("/changes/account?access_token={till}"));
    feed.event("progress");

    cli(node, &["http", "token", "revoke", "till"]);
    assert_eq!(state_of("till"), "revoked");
    http.until_with("/actors", &bearer(till), 401).fails(401, "unauthorized", "revoked");
    assert!(feed.rest().unwrap().contains("event: failed"), "an open feed ends");
    // An `EventSource` stops on any status but 200.
    let again = http.until_with(&format!("/changes/account?access_token={till}"), "Accept: text/event-stream\r\n", 401);
    again.fails(401, "unauthorized", "revoked");

    http.send("POST", ASK, &bearer(bank), "Read").json(200);
    cli(node, &["http", "token", "revoke", bank]);
    http.until_with("/actors", &bearer(bank), 401);
}

#[test]
fn other_addresses_need_a_login_and_encryption_and_https_follows_its_files() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start_with(folder.path(), CONFIG);
    // These are refused before a socket is opened.
    for (flags, words) in [
        (&["--listen", "0.0.0.0:0"][..], "Add --login"),
        (&["--listen", "0.0.0.0:0", "--login"], "unencrypted"),
        (&["--listen", "127.0.0.1:0", "--public-url", "https://example.com"], "Add --login"),
    ] {
        let why = Http::spawn(&node.address, &node.folder, flags).err().unwrap();
        assert!(why.contains(words), "{why}");
    }

    // A node's certificate is a server's certificate for `NODE_NAME`.
    let [first, second] = ["first", "second"].map(|name| folder.path().join(name));
    for directory in [&first, &second] {
        Authority::open_or_create(directory, &RealNetwork).unwrap();
    }
    let [certificate, key] = ["https.pem", "https.key"].map(|name| folder.path().join(name));
    let flags = [
        "--listen",
        "127.0.0.1:0",
        "--login",
        "--https-certificate",
        certificate.to_str().unwrap(),
        "--https-key",
        key.to_str().unwrap(),
    ];
    let start = || Http::spawn(&node.address, &node.folder, &flags);
    fs::copy(first.join("node.pem"), &certificate).unwrap();
    fs::copy(second.join("node.key"), &key).unwrap();
    assert!(start().err().unwrap().contains("cannot use the key"));
    fs::copy(first.join("node.key"), &key).unwrap();
    let http = start().unwrap();

    let token = bearer(&token(&node, "app", "use", "default"));
    let document = |trusted: &Path| {
        let get = || Answer::to(https(http.connect(), trusted), &wire::request("GET", "/openapi.json", &token, ""));
        testkit::until("the cluster", || Some(get()).filter(|answer| answer.status != 503)).json(200)
    };
    assert_eq!(document(&first)["servers"][0]["url"], "https://localhost");
    fs::copy(second.join("node.pem"), &certificate).unwrap();
    document(&first);
    // As after `chmod`, the key becomes usable, but keeps its time, length and inode.
    let modified = fs::metadata(&key).unwrap().modified().unwrap();
    fs::copy(second.join("node.key"), &key).unwrap();
    fs::File::open(&key).unwrap().set_modified(modified).unwrap();
    document(&second);
}

/// Wraps a connection in TLS, and trusts only the authority in this directory.
fn https(socket: TcpStream, trusted: &Path) -> rustls::StreamOwned<rustls::ClientConnection, TcpStream> {
    let identity = Identity::load(Files { ca: trusted.join("ca.pem"), own: None }, Role::Client, &RealNetwork).unwrap();
    let mut config = tls::client_config(&identity, &RealNetwork).unwrap();
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let connection = rustls::ClientConnection::new(Arc::new(config), NODE_NAME.try_into().unwrap()).unwrap();
    rustls::StreamOwned::new(connection, socket)
}
