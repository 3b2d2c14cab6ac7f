//! Node addresses that change, are wrong, or do not answer.

use std::net::UdpSocket;

use ringhold_wire::tls::Authority;

use super::*;

/// Addresses at which nothing listens.
fn free<const N: usize>() -> [String; N] {
    [(); N].map(|()| free_address().to_string())
}

/// Waits until a log contains these texts.
#[track_caller]
fn says(log: &Path, what: &[&str]) {
    let since = Instant::now();
    loop {
        let text = std::fs::read_to_string(log).unwrap_or_default();
        if text.lines().any(|line| what.iter().all(|part| line.contains(part))) {
            return;
        }
        assert!(since.elapsed() < PATIENCE, "it does not say {what:?}: {text}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
#[ignore = "slow"]
fn a_cluster_all_of_whose_nodes_have_new_addresses_comes_back() {
    let place = Place::new();
    let [a, b, c] = place.three_voters();
    a.json(&["actor", "ask", "counter", "7", r#"{"Add": {"amount": 5}}"#]);
    [a, b, c].into_iter().for_each(Node::kill);
    let names = ["a", "b", "c"];
    let now: [String; 3] = free();
    for (name, address) in names.iter().zip(&now) {
        std::fs::write(place.folder(&format!("{name}.address")), address).unwrap();
    }
    // The first node knows the second node's address, the second knows the third's, and the third knows none.
    place.config("a", &format!("join = [\"{}\"]", now[1]));
    place.config("b", &format!("join = [\"{}\"]", now[2]));
    let nodes = std::thread::scope(|scope| {
        let starting = names.map(|name| scope.spawn(|| place.start(name, &[])));
        starting.map(|node| node.join().unwrap())
    });
    let status = nodes[2].until("three voters", three_voters);
    let known = status["nodes"].as_array().unwrap().iter().map(|node| node["address"].as_str().unwrap());
    assert!(known.eq(now.iter()), "{status:#}");
    let read = nodes[1].json(&["actor", "inspect", "counter", "7"]);
    assert_eq!(read["state"]["count"], 5, "{read}");
}

#[test]
#[ignore = "slow"]
fn a_node_with_a_wrong_address_is_not_let_in_until_it_is_corrected() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let wrong = silent.local_addr().unwrap().to_string();
    place.config("b", &format!("advertise = \"{wrong}\""));
    let token = place.token("b", &a);
    let (join, log) = (["--join", &a.address], place.folder("b.log"));
    let mut b = place.command("b", &[&join[..], &["--token", token.to_str().unwrap()]].concat());
    let mut b = b.stdout(Stdio::null()).stderr(std::fs::File::create(&log).unwrap()).spawn().unwrap();
    says(&log, &["does not reach this node at", &wrong, "`node.advertise`"]);
    says(&a.log, &["cannot admit node `b`", &wrong, "`node.advertise`"]);
    b.kill().unwrap();
    b.wait().unwrap();
    place.config("b", "");
    let b = place.start("b", &join);
    b.until("it is a member", |status| status["nodes"].as_array().is_some_and(|nodes| nodes.len() == 2));
}

#[test]
#[ignore = "slow"]
fn a_dead_address_among_those_to_join_is_named_and_holds_up_nothing() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let dead = silent.local_addr().unwrap().to_string();
    let token = place.token("b", &a);
    let b = place.start("b", &["--join", &dead, "--join", &a.address, "--token", token.to_str().unwrap()]);
    says(&b.log, &["cannot reach the node at", &dead]);
    b.until("it is a member", |status| status["nodes"].as_array().is_some_and(|nodes| nodes.len() == 2));
}

#[test]
fn two_new_nodes_that_join_each_other_say_what_to_do() {
    let place = Place::new();
    let tls = place.folder("tls");
    Authority::open_or_create(&tls, &RealNetwork).unwrap();
    let at: [String; 2] = free();
    let mut nodes = [("x", 0), ("y", 1)].map(|(name, number)| {
        let file = |name: &str| tls.join(name).display().to_string();
        let more = format!(
            "join = [\"{}\"]\n[tls]\nca_file = \"{}\"\ncertificate_file = \"{}\"\nkey_file = \"{}\"",
            at[1 - number],
            file("ca.pem"),
            file("node.pem"),
            file("node.key")
        );
        place.config(name, &more);
        std::fs::write(place.folder(&format!("{name}.address")), &at[number]).unwrap();
        let log = std::fs::File::create(place.folder(&format!("{name}.log"))).unwrap();
        place.command(name, &[]).stdout(Stdio::null()).stderr(log).spawn().unwrap()
    });
    for name in ["x", "y"] {
        says(&place.folder(&format!("{name}.log")), &["join each other", "start one of them without `node.join`"]);
    }
    for node in &mut nodes {
        node.kill().unwrap();
        node.wait().unwrap();
    }
}
