//! Removing nodes, devices and certificates from a cluster without losing anything else.

use super::*;

fn shards_of(status: &Value, node: &str) -> u64 {
    let nodes = status["nodes"].as_array().unwrap();
    nodes.iter().find(|found| found["name"] == node).map_or(0, |found| found["shards"].as_u64().unwrap())
}

fn number_of(status: &Value, node: &str) -> u64 {
    let nodes = status["nodes"].as_array().unwrap();
    nodes.iter().find(|found| found["name"] == node).unwrap()["number"].as_u64().unwrap()
}

fn ask(node: &Node, key: &str) -> Value {
    node.json(&["actor", "ask", "counter", key, r#"{"Add": {"amount": 1}}"#])
}

/// Removes a node. This may have to wait until the other nodes have finished operations in progress.
pub fn remove(node: &Node, which: &str) -> Value {
    testkit::until("the node is removed", || {
        let (code, stdout, stderr) = node.run(&["node", "remove", which, "--yes", "--json"]);
        assert!(code == 0 || stderr.contains("ry again"), "{stdout}{stderr}\n{}", node.log());
        (code == 0).then(|| serde_json::from_str(&stdout).unwrap())
    })
}

#[test]
#[ignore = "slow"]
fn a_live_node_is_removed_while_another_is_dead_and_the_rest_go_on() {
    let place = Place::new();
    let [a, b, c] = place.three_voters();
    ask(&a, "7");
    a.until("each device has a copy", |status| {
        status["devices"].as_array().unwrap().iter().all(|device| device["in_sync"].as_array().unwrap().len() == 3)
    });
    b.kill();
    a.until("it runs nothing", |status| status["nodes"][1]["devices"] == 0);
    let told = remove(&a, "c");
    assert_eq!(told["left"]["voters"], 1, "{told}");
    assert_eq!(c.ended(), Some(1));
    let status = a.until("it decides alone", |status| roles(status, "leader") == 1);
    assert_eq!(roles(&status, "voter"), 0, "{status:#}");
    // The dead node is still a member, so a reply needs two disks.
    assert_eq!(told["left"]["commits_wait"], true, "{told}");
    assert_eq!(remove(&a, "b")["left"]["commits_wait"], false);
    assert_eq!(ask(&a, "7")["Count"]["count"], 2);
}

#[test]
fn nodes_that_died_while_they_joined_do_not_keep_each_other_in_the_cluster() {
    let place = Place::new();
    let a = place.start("a", &[]);
    for name in ["b", "c"] {
        place.config(name, "");
        let token = place.token(name, &a);
        let mut joins = place.command(name, &["--join", &a.address, "--token", token.to_str().unwrap()]);
        let mut joins = joins.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        a.until("it is a member", |status| status["nodes"].as_array().unwrap().iter().any(|node| node["name"] == name));
        joins.kill().unwrap();
        joins.wait().unwrap();
    }
    testkit::until("both are removed", || (a.run(&["node", "remove", "b", "c", "--yes"]).0 == 0).then_some(()));
    assert_eq!(a.json(&["cluster", "status"])["nodes"].as_array().unwrap().len(), 1);
    a.json(&["cluster", "backup", place.folder("backup").to_str().unwrap()]);
}

#[test]
#[ignore = "slow"]
fn the_authoritys_key_stays_when_the_node_that_has_it_goes() {
    let place = Place::new();
    let [a, b, c] = place.three_voters();
    a.json(&["node", "drain", "a"]);
    testkit::until("it owns nothing", || {
        b.run(&["cluster", "rebalance", "--yes"]);
        (shards_of(&b.json(&["cluster", "status"]), "a") == 0).then_some(())
    });
    // The node is asked to remove itself, and first has another node fetch the key. It may exit before it replies.
    testkit::until("it is no member", || {
        a.run(&["node", "remove", "a", "--yes"]);
        let (_, status, _) = b.run(&["cluster", "status", "--json"]);
        let status: Value = serde_json::from_str(&status).ok()?;
        (status["nodes"].as_array()?.len() == 2).then_some(())
    });
    assert_eq!(a.ended(), Some(1));
    let key = |node: &Node| std::fs::metadata(node.folder.join("tls/ca.key")).ok();
    let holder = [&b, &c].into_iter().find_map(key).expect("another has the key");
    assert_eq!(std::os::unix::fs::PermissionsExt::mode(&holder.permissions()) & 0o777, 0o600);
    assert!(!place.folder("a").join("tls/ca.key").exists(), "the removed machine could still issue certificates");
    let d = place.join("d", &c);
    d.json(&["cluster", "status"]);
}

#[test]
fn a_removal_revokes_the_certificates_of_a_dead_machine() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let b = place.join("b", &a);
    let tls = b.folder.join("tls");
    let as_b = || a.run(&["cluster", "status", "--tls", tls.to_str().unwrap()]);
    assert_eq!(as_b().0, 0);
    b.kill();
    remove(&a, "b");
    let (code, _, stderr) = as_b();
    assert!(code != 0 && stderr.contains("was revoked"), "{stderr}");
    let enrolment = issued(&a, |issued| issued["operator"].is_string());
    let revoked = a.json(&["cluster", "revoked"])["revoked"].as_array().unwrap().clone();
    let is_revoked = |role: &str| revoked.iter().any(|one| one["serial"] == enrolment[role]);
    assert!(revoked.len() == 3 && ["node", "operator", "client"].into_iter().all(is_revoked), "{revoked:?}");
}

#[test]
#[ignore = "slow"]
fn a_device_without_shards_can_be_left_out_of_the_configuration() {
    let place = Place::new();
    place.devices("a", 2);
    let a = place.start("a", &[]);
    for key in 0..20 {
        ask(&a, &key.to_string());
    }
    place.config("a", "");
    a.stop();
    let error = place.refused("a", &[]);
    assert!(error.contains("device `cpu1` owns 2048 shards"), "{error}");

    place.devices("a", 2);
    let a = place.start("a", &[]);
    a.json(&["cluster", "settings", "weights=1=0"]);
    a.json(&["cluster", "rebalance", "--yes"]);
    a.stop();
    place.config("a", "");
    let a = place.start("a", &[]);
    for key in 0..20 {
        assert_eq!(ask(&a, &key.to_string())["Count"]["count"], 2, "actor {key}");
    }
    assert_eq!(a.json(&["cluster", "status"])["devices"].as_array().unwrap().len(), 1);
    // A new device with the same name is a different device.
    a.stop();
    place.devices("a", 2);
    let a = place.start("a", &[]);
    let status = a.json(&["cluster", "status"]);
    assert_eq!((number_of(&status, "a"), status["devices"][1]["shards"].as_u64()), (1, Some(0)), "{status:#}");
}

/// Returns the entry in a node's audit log for a certificate that was issued to another machine.
fn issued(node: &Node, is_it: impl Fn(&Value) -> bool) -> Value {
    audited(node, |lines| lines.iter().map(|line| &line["issued"]).find(|issued| is_it(issued)).cloned())
}

#[test]
fn what_a_stolen_machine_has_can_be_revoked_and_so_can_a_lost_token() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let b = place.join("b", &a);
    let thief = place.folder("thief");
    std::fs::create_dir(&thief).unwrap();
    for (from, to) in [("ca.pem", "ca.pem"), ("operator.pem", "client.pem"), ("operator.key", "client.key")] {
        std::fs::copy(b.folder.join("tls").join(from), thief.join(to)).unwrap();
    }
    let as_thief = || a.run(&["cluster", "status", "--tls", thief.to_str().unwrap()]);
    assert_eq!(as_thief().0, 0);
    b.kill();
    let enrolment = issued(&a, |issued| issued["operator"].is_string());
    a.json(&["cluster", "revoke", enrolment["operator"].as_str().unwrap()]);
    let (code, _, stderr) = as_thief();
    assert!(code != 0 && stderr.contains("was revoked"), "{stderr}");

    let (by_file, by_text) = (place.token("c", &a), place.token("d", &a));
    let text = std::fs::read_to_string(&by_text).unwrap();
    a.json(&["cluster", "revoke", by_file.to_str().unwrap()]);
    a.json(&["cluster", "revoke", &text]);
    let made = a.json(&["cluster", "token"]);
    issued(&a, |issued| issued.is_string() && *issued == made["serial"]);
    for (name, token) in [("c", by_file), ("d", by_text)] {
        let error = place.refused(name, &["--join", &a.address, "--token", token.to_str().unwrap()]);
        assert!(error.contains("was revoked"), "{error}");
    }
}

#[test]
fn a_certificate_replaces_only_that_of_its_own_holder_and_leaves_programs_what_they_may_do() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let tls = a.folder.join("tls");
    let read = |folder: &Path, file: &str| std::fs::read(folder.join(file)).unwrap();
    let issue = |more: &[&str]| a.run(&[&["cluster", "certificate", "--role"], more].concat());

    // A lost operator certificate is reissued with the authority's key, without overwriting the client certificate.
    let client = read(&tls, "client.pem");
    for file in ["operator.pem", "operator.key"] {
        std::fs::remove_file(tls.join(file)).unwrap();
    }
    let (code, _, stderr) = issue(&["operate", "--out", tls.to_str().unwrap()]);
    assert!(code != 0 && stderr.contains("--authority"), "{stderr}");
    let (code, _, stderr) = issue(&["operate", "--authority", tls.to_str().unwrap(), "--out", tls.to_str().unwrap()]);
    assert_eq!((code, read(&tls, "client.pem") == client), (0, true), "{stderr}");
    a.json(&["cluster", "token"]);

    let folder = place.folder("observers");
    let out = folder.to_str().unwrap();
    assert_eq!(issue(&["observe", "--name", "bob", "--out", out]).0, 0);
    let key = read(&folder, "client.key");
    let (code, _, stderr) = issue(&["observe", "--name", "alice", "--out", out]);
    assert!(code != 0 && stderr.contains("certificate of `bob`") && stderr.contains("--out"), "{stderr}");
    assert_eq!(read(&folder, "client.key"), key);
    assert_eq!(issue(&["use", "--out", out]).0, 0, "a renewal needs no name, and may allow more");
    assert_ne!(read(&folder, "client.key"), key);
    let (code, _, stderr) = issue(&["observe", "--out", out]);
    assert!(code != 0 && stderr.contains("has the role `use`, which allows more"), "{stderr}");
}

#[test]
fn a_configuration_that_the_cluster_would_refuse_is_found_while_the_node_still_runs() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let b = place.join("b", &a);
    let check = |text: String| {
        let file = place.folder("new.toml");
        std::fs::write(&file, text).unwrap();
        b.run(&["node", "upgrade-check", "--config", file.to_str().unwrap()])
    };
    let as_it_is = std::fs::read_to_string(place.folder("b.toml")).unwrap();
    let (code, stdout, stderr) = check(as_it_is.clone());
    assert_eq!(code, 0, "{stdout}{stderr}");
    let (code, stdout, _) = check(as_it_is.replace("\"3s\"", "\"2s\""));
    assert!(code == 4 && stdout.contains("`node.lease` is 2000 ms, and 3000 ms on the other nodes"), "{stdout}");
    let (code, stdout, _) = check(as_it_is.replace("name = \"b\"", "name = \"a\""));
    assert!(code == 4 && stdout.contains("`node.name` is `a`, as that of node 1"), "{stdout}");
}
