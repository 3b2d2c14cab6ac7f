//! The console's files and routes: their content, their actions, and the roles that they require.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::{CONFIG, Http};
use crate::testkit::{self, Node};

impl Http {
    /// Repeats a console request until the response satisfies the condition.
    fn shows(&self, route: &str, is_so: impl Fn(&Value) -> bool) -> Value {
        testkit::until(route, || Some(self.until(&format!("/console/{route}"), 200).json(200)).filter(&is_so))
    }

    fn preview(&self, action: &str, parameters: &Value) -> Value {
        self.post(&format!("/console/operate/{action}/preview"), parameters).json(200)
    }

    /// Previews an action and then performs it. Returns the preview and the action's output.
    fn operate(&self, action: &str, mut parameters: Value) -> (Value, String) {
        let preview = self.preview(action, &parameters);
        assert_eq!(preview["nothing_to_do"], false, "{preview}");
        parameters["token"] = preview["token"].clone();
        let said = self.post(&format!("/console/operate/{action}"), parameters).json(200)["said"].to_string();
        (preview, said)
    }
}

fn each(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().unwrap().iter()
}

fn named<'a>(list: &'a Value, name: &str) -> &'a Value {
    each(list).find(|one| one["name"] == name).unwrap_or(&Value::Null)
}

fn in_folder(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[test]
#[ignore = "slow"]
fn a_node_is_shown_and_operated() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start_with(folder.path(), &format!("[[devices]]\nkind = \"cpu\"\nworkers = 1\n{CONFIG}"));
    let files = folder.path().join("files");
    let http = Http::start(&node, &["--files", files.to_str().unwrap()]);
    page(&http);
    figures(&http);
    letters(&http);
    wrong_input(&http);
    warnings(&http);
    shards(&http);
    assert!(!files.exists());
    backups(&http, &files);
    roles(&http, &node, &files);
}

fn page(http: &Http) {
    let (folder, mut bytes) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("http/console"), 0);
    for name in in_folder(&folder) {
        let answer = http.get(&format!("/console/{name}"));
        let expected = name.rsplit('.').next().unwrap().replace("js", "javascript");
        assert_eq!(answer.header("content-type"), Some(&*format!("text/{expected}; charset=utf-8")), "{name}");
        let text = answer.text(200);
        assert!(text == fs::read_to_string(folder.join(&name)).unwrap(), "{name}");
        let compressed = http.send("HEAD", &format!("/console/{name}"), "Accept-Encoding: br, gzip\r\n", "");
        assert_eq!(compressed.header("content-encoding"), Some("gzip"));
        bytes += compressed.header("content-length").unwrap().parse::<usize>().unwrap();
    }
    assert!(bytes < 150_000, "a browser downloads {bytes} bytes");
    let page = http.send("GET", "/", "Accept: text/html,*/*\r\n", "");
    let policy = page.header("content-security-policy").unwrap();
    assert!(policy.starts_with("default-src 'none'") && policy.contains("frame-ancestors 'none'"), "{policy}");
    assert!(page.text(200).contains("<title>Ringhold"));
    assert_eq!(http.get("/").json(200)["openapi"], "/openapi.json");
}

fn figures(http: &Http) {
    let cluster = http.shows("cluster", |cluster| cluster["problems"] == json!([]));
    assert_eq!(cluster["you"], json!({"role": "operate", "tenant": "default"}));
    assert_eq!((&cluster["leader"], &cluster["nodes"][0]["shards"]), (&json!(1), &json!(4_096)));

    http.shows("traces", |_| true);
    let id = "0af7651916cd43dd8448eb211c80319c";
    let traced = format!("traceparent: 00-{id}-b7ad6b7169203331-01\r\n");
    http.send("POST", "/actors/account/name:%3Cb%3Ex%3C%2Fb%3E/ask", &traced, r#"{"Deposit": {"cents": 1}}"#).json(200);
    let trace = http.shows(&format!("traces/{id}"), |trace| each(&trace["spans"]).count() >= 2);
    let [ask, handler] =
        ["ask", "handler"].map(|kind| each(&trace["spans"]).find(|span| span["kind"] == kind).unwrap());
    assert_eq!(handler["parent"], ask["id"]);
    let key = ask["key"].as_str().unwrap().replace('<', "%3C").replace('>', "%3E").replace('/', "%2F");
    assert_eq!(http.deposit(&key, 1), 2, "a key is given as routes take it");
    http.shows("traces", |found| each(&found["traces"]).any(|trace| trace["id"] == id && trace["type"] == "account"));
    http.shows("slow", |slow| slow["hours"][0]["asks"][0]["key"] == ask["key"]);
    assert_eq!(http.shows("history", |_| true)["step_s"], 10);
    assert_eq!(http.shows("busy", |_| true)["silent"], json!([]));

    let types = http.shows("types", |types| {
        http.deposit(&key, 1);
        named(types, "account")["handled_per_s"].as_f64() > Some(0.0)
    });
    assert!(named(&types, "account")["actors"] == 1 && named(&types, "account")["memory_bytes"] != 0, "{types}");
}

fn letters(http: &Http) {
    let message = json!({"Warm": {"cell": 5_000, "millidegrees": 1}});
    http.post("/actors/rod/7/tell", &message).json(202);
    let first = http.shows("letters?type=rod", |found| found["matching"] == 1)["letters"][0].take();
    assert_eq!((&first["key"], &first["message"]), (&json!("7"), &message));
    assert_eq!(http.shows("letters?type=&reason=poison", |_| true)["letters"], json!([]));

    let one = json!({"letters": [[first["node"], first["number"]]]});
    let retried = http.post("/console/operate/retry-letters", &one).json(200);
    assert_eq!(
        (&retried["said"][0], &retried["problems"][0]),
        (&json!("1 dead letter retried."), &json!("1 message failed again."))
    );
    http.post("/console/operate/drop-letters", one).fails(409, "conflict", "no such dead letter");

    // An action leaves the letters alone that have arrived since its preview.
    let mut by_cause = json!({"cause": "index out"});
    by_cause["token"] = http.preview("drop-letters", &by_cause)["token"].take();
    http.post("/actors/rod/8/tell", &message).json(202);
    let newest = http.shows("letters?limit=1", |found| found["matching"] == 2);
    let cursor =
        percent_encoding::utf8_percent_encode(newest["older"].as_str().unwrap(), percent_encoding::NON_ALPHANUMERIC);
    let older = http.shows(&format!("letters?before={cursor}"), |_| true);
    assert_eq!(
        (&newest["letters"][0]["key"], &older["letters"][0]["key"], &older["older"]),
        (&json!("8"), &json!("7"), &Value::Null)
    );
    assert_eq!(http.shows("letters?cause=ind", |_| true)["matching"], 0);
    assert_eq!(http.post("/console/operate/drop-letters", by_cause).json(200)["said"][0], "1 dead letter dropped.");
    assert_eq!(http.shows("letters", |_| true)["letters"][0]["key"], "8");
    http.operate("drop-letters", json!({}));
    assert_eq!(http.shows("letters", |_| true)["matching"], 0);
}

fn wrong_input(http: &Http) {
    for (action, parameters, words) in [
        ("dance", json!({}), "`drain`"),
        ("drain", json!([1]), "Nothing was changed"),
        ("drain", json!({"node": 1, "udno": true}), "`udno`"),
        ("drain", json!({"node": 9}), "no node 9"),
        ("setting", json!({"name": "voters_max", "value": "2"}), "1, 3, 5 or 7"),
        ("setting", json!({"name": "--help", "value": ""}), "`--help`"),
        ("setting", json!({"name": "node.lease", "value": "1s"}), "configuration"),
        ("tenant", json!({"name": "a", "memory": "4GB"}), "4GiB"),
        ("remove-tenant", json!({"name": "a"}), "no tenant `a`"),
        ("certificate", json!({"role": "use", "tenant": "../a"}), "a tenant's name"),
        ("certificate", json!({"role": "use", "tenant": "shop"}), "no tenant `shop`"),
        ("certificate", json!({"role": "node"}), "`observe`"),
        ("revoke", json!({"serial": "client.pem"}), "hexadecimal"),
    ] {
        for end in ["/preview", ""] {
            http.post(&format!("/console/operate/{action}{end}"), &parameters).fails(400, "invalid", words);
        }
    }
    for action in ["backup", "rebalance"] {
        http.post(&format!("/console/operate/{action}"), json!({"token": "../a"})).fails(400, "invalid", "`token`");
    }
    http.get("/console/operate/backup").fails(405, "method", "POST");
    http.get("/console/nothing.js").fails(404, "not_found", "nothing.js");
    http.get("/console/traces/7").fails(400, "invalid", "32 hexadecimal");
    http.get("/console/program/first").fails(400, "invalid", "its number");
    http.get("/console/program/1").fails(409, "conflict", "keeps no program");
    http.get("/console/letters?reason=poisn").fails(400, "invalid", "`poison`");
    http.get("/console/letters?limit=-1").fails(400, "invalid", "`limit`");
}

fn warnings(http: &Http) {
    for (action, parameters, words) in [
        ("revoke", json!({"serial": "abcdef"}), "No node has a record"),
        ("setting", json!({"name": "kinds", "value": "cpu,cuda"}), "of the kind `cuda`."),
    ] {
        let preview = http.preview(action, &parameters);
        assert!(preview["warnings"].to_string().contains(words), "{preview}");
    }
    assert_eq!(http.preview("setting", &json!({"name": "kinds", "value": "cpu"}))["warnings"], json!([]));
}

fn shards(http: &Http) {
    let set = |name: &str, value: &str| http.operate("setting", json!({"name": name, "value": value})).0;
    assert_eq!(set("rebalance", "manual")["command"], "ringhold cluster settings --yes rebalance=manual");
    assert_eq!(http.preview("rebalance", &json!({}))["nothing_to_do"], true);
    set("weights", "0=0");
    let stale = json!({"token": http.preview("rebalance", &json!({}))["token"]});
    set("weights", "0=3");
    http.post("/console/operate/rebalance", stale).fails(409, "conflict", "preview it again");
    let (preview, said) = http.operate("rebalance", json!({}));
    assert!(preview["effects"][0].as_str().unwrap().starts_with("Move 1024 shards"), "{preview}");
    assert!(said.contains("1,024 shards moved"), "{said}");
    http.shows("cluster", |cluster| cluster["devices"][0]["shards"] == 3_072);

    http.post("/console/operate/drain", json!({"node": 1})).fails(
        409,
        "conflict",
        "no other node could take its shards",
    );
    assert_eq!(http.preview("drain", &json!({"node": 1, "undo": true}))["nothing_to_do"], true);
}

fn backups(http: &Http, files: &Path) {
    let (preview, _) = http.operate("backup", json!({}));
    let [name] = &in_folder(files)[..] else { panic!("one backup") };
    assert!(preview["effects"].to_string().contains(name) && files.join(name).join("backup.json").exists());
    http.post("/console/operate/backup", json!({"token": preview["token"]})).fails(409, "conflict", "preview it again");
}

fn roles(http: &Http, node: &Node, files: &Path) {
    let issue = |role: &str, tenant: &str| {
        let (_, said) = http.operate("certificate", json!({"role": role, "tenant": tenant, "name": "--it's <b>"}));
        assert!(!said.contains("PRIVATE KEY"));
        let name = in_folder(files).into_iter().find(|name| name.starts_with(&format!("certificate-{tenant}-{role}")));
        Http::start(node, &["--tls", files.join(name.unwrap()).to_str().unwrap()])
    };
    for name in ["-team", "gone"] {
        http.operate("tenant", json!({"name": name, "actors": "5", "memory": ""}));
    }
    assert!(http.preview("tenant", &json!({"name": "gnoe"}))["warnings"].to_string().contains("did you mean `gone`"));
    http.operate("remove-tenant", json!({"name": "gone"}));

    let observer = issue("observe", "default");
    let seen = observer.shows("operate", |_| true);
    assert_eq!(seen["certificate"]["subject"], "--it's <b>");
    assert!(named(&seen["tenants"], "-team")["quota"]["actors"] == 5 && each(&seen["tenants"]).count() == 1, "{seen}");
    assert_eq!(named(&seen["settings"], "weights")["value"], "0=3");
    assert_eq!(observer.shows("cluster", |cluster| cluster["devices"][1]["shards"] == 1_024)["you"]["role"], "observe");
    observer.post("/console/operate/backup", "{}").fails(403, "denied", "require the role `operate`");

    assert_eq!(observer.shows("program", |_| true), json!({"current": null, "deployed": false, "revisions": []}));
    observer.get("/console/program/1").fails(403, "denied", "`operate`");

    let member = issue("operate", "-team");
    member.get("/console/program").fails(403, "denied", "`default`");
    let cluster = member.shows("cluster", |cluster| cluster["nodes"][0]["answers"] == true);
    assert!(cluster["you"]["tenant"] == "-team" && cluster["devices"] == json!([]), "{cluster}");
    assert_eq!(member.shows("slow", |_| true)["hours"], json!([]));
    assert_eq!(member.shows("operate", |_| true)["settings"], json!([]));
    assert_eq!(member.shows("letters", |_| true)["matching"], 0);
    let serial = json!({"serial": seen["certificate"]["serial"]});
    member.post("/console/operate/revoke", &serial).fails(403, "denied", "`default`");

    http.shows("issued", |found| named(&found["issued"], "--it's <b>")["grant"]["role"].is_string());
    assert_eq!(http.operate("revoke", serial.clone()).0["warnings"], json!([]));
    assert_eq!(http.preview("revoke", &serial)["nothing_to_do"], true);
    http.shows("events", |found| {
        each(&found["events"]).any(|event| event["line"]["what"]["Cluster"]["Revoke"]["serial"] == serial["serial"])
    });
    assert_eq!(http.shows("operate", |_| true)["revoked"][0]["serial"], serial["serial"]);
}

#[cfg(feature = "demo")]
#[test]
#[ignore = "slow"]
fn the_demo_and_its_console_go_on_without_a_node() {
    use rustix::process::{Pid, Signal, kill_process};

    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("log");
    let mut command = testkit::ringhold();
    command.args(["demo", "--observe", "--rate", "200"]).env("TMPDIR", folder.path()).env("PATH", "");
    let process = command.stdout(std::process::Stdio::null()).stderr(fs::File::create(&log).unwrap()).spawn().unwrap();
    let mut demo = Node { process, address: String::new(), log, folder };
    let said = testkit::until("the demo", || Some(demo.log()).filter(|said| said.contains("a live view")));
    let after = |words: &str| said.split_once(words).unwrap().1.split([';', '\n']).next().unwrap();
    demo.address = after("console      http://").into();
    let http = Http(demo);
    http.shows("cluster", |cluster| each(&cluster["nodes"]).filter(|node| node["answers"] == true).count() == 3);

    // The first node is the leader, and is the node that `ringhold http` connected to.
    kill_process(Pid::from_raw(after("node a       process ").parse().unwrap()).unwrap(), Signal::KILL).unwrap();
    let cluster = http.shows("cluster", |cluster| {
        let first = named(&cluster["nodes"], "a");
        first["answers"] == false && first["shards"] == 0
    });
    assert!(cluster["problems"].to_string().contains("Node 1 (a) does not answer"), "{cluster}");
    assert_eq!(named(&cluster["nodes"], "a")["uptime_ms"], Value::Null);
    http.shows("letters", |letters| letters["silent"][0]["node"] == 1);
    http.shows("history", |history| history["silent"][0]["node"] == "a");
    http.shows("types", |types| named(types, "aircraft")["handled_per_s"].as_f64() > Some(0.0));

    assert!(http.0.stop().contains("node a has exited"));
}
