//! The gateway below a path of a real nginx, with the configuration from the manual.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use ringhold_actor::trial::skipped;
use serde_json::json;

use super::{CONFIG, Http, bearer, token};
use crate::testkit::net::free_address;
use crate::testkit::{self, Node};

/// Starts nginx in one process. Below `/plain/` it has nothing but a `proxy_pass`, which removes that prefix.
fn nginx(listen: &str, gateway: &str) -> Http {
    let manual = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/gateway.md")).unwrap();
    let locations = manual.split_once("```nginx\n").unwrap().1.split_once("```").unwrap().0;
    let locations = locations.replace("127.0.0.1:7481", gateway);
    let folder = tempfile::tempdir().unwrap();
    let temporary =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};"));
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}
         http {{ access_log off; {}
           server {{ listen {listen}; {locations} location /plain/ {{ proxy_pass http://{gateway}/; }} }} }}",
        temporary.concat()
    );
    let (file, log) = (folder.path().join("nginx.conf"), folder.path().join("log"));
    fs::write(&file, config).unwrap();
    let mut command = Command::new("nginx");
    command.args(["-e", "stderr", "-p"]).arg(folder.path()).arg("-c").arg(file);
    let process = command.stderr(fs::File::create(&log).unwrap()).spawn().unwrap();
    let mut nginx = Node { process, address: listen.into(), log, folder };
    testkit::until("nginx", || {
        assert!(nginx.process.try_wait().unwrap().is_none(), "{}", nginx.log());
        TcpStream::connect(listen).ok()
    });
    Http(nginx)
}

#[test]
#[ignore = "needs nginx"]
fn messages_tables_feeds_and_the_console_pass_through_nginx() {
    if Command::new("nginx").arg("-v").output().is_err() {
        return skipped("there is no nginx on PATH");
    }
    let (folder, listen) = (tempfile::tempdir().unwrap(), free_address().to_string());
    let (node, url) = (Node::start_with(folder.path(), CONFIG), format!("http://{listen}/ringhold"));
    let http = Http::start(&node, &["--login", "--public-url", &url]);
    let (proxy, token) = (nginx(&listen, &http.0.address), token(&node, "app", "use", "default"));
    let headers = format!("Origin: http://{listen}\r\n{}", bearer(&token));

    proxy.get("/ringhold/ready").json(200);
    proxy.get("/ringhold/actors").fails(401, "unauthorized", "no token");
    assert_eq!(proxy.until_with("/ringhold/openapi.json", &headers, 200).json(200)["servers"][0]["url"], url);
    assert_eq!(proxy.send("GET", "/ringhold/", &headers, "").json(200)["openapi"], "/ringhold/openapi.json");
    assert_eq!(http.get("/ringhold").header("location"), Some("/ringhold/"));
    let page = proxy.send("GET", "/ringhold/", "Accept: text/html\r\n", "").text(200);
    assert!(page.contains("src=\"console/main.js\"") && !page.contains("=\"/"), "{page}");
    proxy.get("/ringhold/console/main.js").text(200);

    let follow = |prefix: &str| {
        proxy.send(
            "GET",
            &format!("/{prefix}/changes/account?access_token={token}"),
            "Accept: text/event-stream\r\n",
            "",
        )
    };
    let mut feeds = ["ringhold", "plain"].map(follow);
    for feed in &mut feeds {
        feed.event("progress");
    }
    let deposit = json!({"Deposit": {"cents": 5}}).to_string();
    proxy.send("POST", "/ringhold/actors/account/http%2Fx/ask", &headers, &deposit).json(200);
    for feed in &mut feeds {
        assert_eq!(feed.event("rows").1[0]["_name"], "http/x");
    }
    assert_eq!(
        proxy.send("GET", "/ringhold/tables/account?columns=balance", &headers, "").lines(),
        [json!({"balance": 5})]
    );

    http.0.stop();
    for path in ["/ringhold/changes/account", "/ringhold/events/account/pager"] {
        let mut meanwhile = proxy.send(
            "GET",
            path,
            "Accept: text/event-stream
",
            "",
        );
        assert_eq!((meanwhile.status, meanwhile.header("content-type")), (200, Some("text/event-stream")));
        assert_eq!(
            meanwhile.rest().unwrap(),
            "retry: 1000

",
            "an `EventSource` keeps trying"
        );
    }
    // No other request may seem to have succeeded.
    assert_eq!(
        proxy
            .send(
                "POST",
                "/ringhold/events/ack",
                "Accept: text/event-stream
",
                "{}"
            )
            .status,
        502
    );
    assert_eq!(proxy.get("/ringhold/events").status, 502);
}
