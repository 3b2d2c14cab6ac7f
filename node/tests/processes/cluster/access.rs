//! Permissions in a cluster, and which nodes hold the authority's key.

use super::*;

#[test]
#[ignore = "slow"]
fn a_node_without_the_authoritys_key_has_certificates_issued_and_changes_are_audited() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let b = place.join("b", &a);
    assert!(a.folder.join("tls/ca.key").exists() && !b.folder.join("tls/ca.key").exists());

    let shop = place.folder("shop");
    let shop = shop.to_str().unwrap();
    let issued = b.json(&["cluster", "certificate", "--role", "use", "--name", "shop", "--out", shop]);
    let serial = issued["serial"].as_str().unwrap();
    let as_shop = |args: &[&str]| a.run(&[args, &["--tls", shop]].concat());
    let add = ["actor", "ask", "counter", "7", r#"{"Add": {"amount": 5}}"#];
    assert_eq!(as_shop(&add).0, 0);
    for change in [&["cluster", "token"][..], &["cluster", "settings", "voters_max=3"], &["node", "drain", "b"]] {
        let (code, stdout, stderr) = as_shop(change);
        assert!(code != 0 && stdout.is_empty() && stderr.contains("needs the role `operate`"), "{stdout}{stderr}");
    }
    b.json(&["cluster", "revoke", &format!("{shop}/client.pem")]);
    assert_eq!(a.json(&["cluster", "revoked"])["revoked"][0]["serial"], serial);
    let (code, _, stderr) = as_shop(&add);
    assert!(code != 0 && stderr.contains("was revoked"), "{stderr}");

    // A node's own certificate is renewed in place.
    let before = std::fs::read(b.folder.join("tls/node.pem")).unwrap();
    b.json(&["cluster", "certificate", "--role", "node"]);
    assert_ne!(std::fs::read(b.folder.join("tls/node.pem")).unwrap(), before);
    b.json(&["cluster", "token"]);
    a.kill();
    let error = b.fails(&["cluster", "token"]);
    assert!(error.contains("`a` (127.0.0.1:") && error.contains("one of them has it"), "{error}");

    let audited = audited(&b, |lines| (lines.len() >= 5).then(|| lines.to_vec()));
    let what: Vec<(&str, &str)> = audited
        .iter()
        .map(|line| {
            let what = line["what"]["Cluster"].as_object().unwrap().keys().next().unwrap();
            (what.as_str(), line["outcome"].as_str().unwrap())
        })
        .collect();
    let done =
        [("Certificate", "done"), ("Revoke", "done"), ("Certificate", "done"), ("Token", "done"), ("Token", "failed")];
    assert_eq!(what, done);
    assert_eq!(audited[0]["issued"], serial);
    assert!(
        audited.iter().all(|line| line["role"] == "operate" && line["subject"] == "Ringhold operator"),
        "{audited:?}"
    );
}

/// A tenant's client that uses the command line.
struct Tenant<'a> {
    node: &'a Node,
    tls: String,
}

impl Tenant<'_> {
    fn run(&self, args: &[&str]) -> (i32, String, String) {
        self.node.run(&[args, &["--tls", &self.tls]].concat())
    }

    /// Adds to a counter, and returns the new count.
    fn add(&self, key: u64, amount: u64) -> Result<u64, String> {
        let message = format!("{{\"Add\": {{\"amount\": {amount}}}}}");
        let (code, stdout, stderr) = self.run(&["actor", "ask", "counter", &key.to_string(), &message, "--json"]);
        let answer: Value = serde_json::from_str(&stdout).unwrap_or_default();
        answer["Count"]["count"].as_u64().filter(|_| code == 0).ok_or(stdout + &stderr)
    }
}

#[test]
#[ignore = "slow"]
fn tenants_have_actors_of_their_own_and_no_more_than_they_may() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let b = place.join("b", &a);
    let client = |tenant: &str, role: &str| {
        let tls = place.folder(&format!("{tenant}-{role}")).to_str().unwrap().to_string();
        let issue = ["cluster", "certificate", "--role", role, "--tenant", tenant, "--out", &tls];
        if tenant != "default" {
            assert!(b.fails(&issue).contains(&format!("the cluster has no tenant `{tenant}`")));
        }
        a.json(&[&issue[..], &["--authority", a.folder.join("tls").to_str().unwrap()]].concat());
        Tenant { node: &a, tls }
    };
    let (shop, bank, all) = (client("shop", "operate"), client("bank", "use"), client("default", "use"));
    assert!(shop.add(7, 1).unwrap_err().contains("the cluster has no tenant `shop`"));
    assert_eq!(all.add(7, 6), Ok(6));
    let asks = a.fails(&["cluster", "tenant", "shop"]);
    assert!(asks.contains("its clients get separate actors") && asks.contains("--yes"), "{asks}");

    a.json(&["cluster", "tenant", "shop", "--yes"]);
    testkit::until("the tenant's clients have their own", || (shop.add(8, 2) == Ok(2)).then_some(()));
    assert_eq!((shop.add(7, 2), all.add(7, 1), all.add(8, 3)), (Ok(2), Ok(7), Ok(3)));
    let refused = bank.add(7, 1).unwrap_err();
    assert!(refused.contains("the cluster has no tenant `bank`"), "{refused}");
    let (code, _, stderr) = shop.run(&["cluster", "settings", "voters_max=3"]);
    assert!(code != 0 && stderr.contains("only clients of the tenant `default` may"), "{stderr}");
    let (code, stdout, stderr) = shop.run(&["actor", "inspect", "counter", "7", "--json"]);
    let state: Value = serde_json::from_str(&stdout).unwrap_or_default();
    assert_eq!((code, &state["state"]["count"]), (0, &2.into()), "{stdout}{stderr}");

    // Only an operator reads another tenant's actor, and no tenant sees counts that include other tenants.
    let (code, _, stderr) = all.run(&["actor", "inspect", "counter", "7", "--tenant", "shop"]);
    assert!(code != 0 && stderr.contains("needs the role `operate`"), "{stderr}");
    let counters = |client: &Tenant| {
        let (_, stdout, stderr) = client.run(&["actor", "types", "counter", "--json"]);
        let found = serde_json::from_str::<Value>(&stdout).unwrap_or_else(|_| panic!("{stderr}"));
        ["actors", "handled", "faults"].map(|name| found[name].as_u64().unwrap())
    };
    testkit::until("the tenant has its own counts", || (counters(&shop) == [2, 2, 0]).then_some(()));
    testkit::until("the default tenant has the totals", || (counters(&all)[0] == 4).then_some(()));
    let types = shop.run(&["actor", "types"]).1;
    assert!(types.contains("counter") && types.contains("HANDLED"), "{types}");

    // The role `use` deletes one actor, as it does many, but stops none.
    let (code, _, stderr) = all.run(&["actor", "stop", "counter", "8", "--yes"]);
    assert!(code != 0 && stderr.contains("needs the role `operate`"), "{stderr}");
    assert_eq!((all.run(&["actor", "delete", "counter", "8", "--yes"]).0, all.add(8, 3)), (0, Ok(3)));

    // An operator can see which tenant owns a busy actor, and can stop that actor.
    let flows = ["actor", "ask", "rod", "run", r#"{"Flow": {"steps": 4000000000}}"#];
    assert_eq!(shop.run(&flows).0, 0);
    testkit::until("the actor is busy", || {
        let busy = a.json(&["actor", "busy"]);
        busy["actors"].as_array()?.iter().find(|actor| actor["type"] == "rod" && actor["tenant"] == "shop").map(|_| ())
    });
    assert!(shop.run(&["actor", "busy"]).1.contains("rod") && !all.run(&["actor", "busy"]).1.contains("rod"));
    let stops = ["actor", "stop", "rod", "name:run", "--yes", "--tenant"];
    let error = a.fails(&[&stops[..], &["shops"]].concat());
    assert!(error.contains("the cluster has no tenant `shops`"), "{error}");
    assert!(a.fails(&[&stops[..], &["default"]].concat()).contains("the actor does not exist"));
    let (code, _, stderr) = shop.run(&[&stops[..], &["default"]].concat());
    assert!(code != 0 && stderr.contains("only clients of the tenant `default` may name"), "{stderr}");
    assert_eq!(a.json(&[&stops[..], &["shop"]].concat())["not_run"], 1);
    assert_eq!(a.json(&["actor", "inspect", "rod", "run", "--tenant", "shop"])["type"], "rod");

    // The message that was not run is a dead letter, which only its tenant and operators read, through any node.
    let letters = |node: &Node, tls: &str| node.json(&["deadletter", "list", "--tls", tls])["matching"].as_u64();
    testkit::until("the letter", || (a.json(&["deadletter", "list"])["matching"] == 1).then_some(()));
    for node in [&a, &b] {
        assert_eq!((letters(node, &shop.tls), letters(node, &all.tls)), (Some(1), Some(0)));
    }
    let number = a.json(&["deadletter", "list"])["letters"][0]["number"].to_string();
    assert!(all.run(&["deadletter", "show", &number]).2.contains("no dead letter"));
    let actor = serde_json::json!({"type": "rod", "key": "name:run", "tenant": "shop"});
    audited(&a, |lines| lines.iter().find(|line| line["actor"] == actor && line["outcome"] == "done").map(|_| ()));

    a.json(&["cluster", "tenant", "shop", "--actors", "6", "--memory", "1GiB"]);
    let mut refused = Vec::new();
    testkit::until("the quota is used up", || {
        let start = 1_000 + refused.len() as u64;
        refused = (start..start + 20).filter_map(|key| shop.add(key, 1).err()).collect();
        (refused.len() == 20).then_some(())
    });
    assert!(refused.iter().all(|why| why.contains("tenant `shop` has ")), "{refused:?}");
    assert_eq!((shop.add(7, 1), all.add(500, 1)), (Ok(3), Ok(1)), "those that are there go on");
    let listed = b.json(&["cluster", "tenant"]);
    let tenant = &listed["tenants"][0];
    assert!(listed["silent"] == serde_json::json!([]) && tenant["quota"]["actors"] == 6, "{listed}");
    assert!(tenant["uses"]["actors"].as_u64().is_some_and(|actors| actors >= 6), "{listed}");

    // The counts continue with the next device host.
    let (before, host) = (counters(&shop), || a.json(&["devices"])["devices"][0]["pid"].as_i64());
    let killed = host().unwrap();
    kill_process(Pid::from_raw(killed as i32).unwrap(), Signal::KILL).unwrap();
    testkit::until("another host has loaded the actors", || {
        (host()? != killed && counters(&shop)[0] == before[0]).then_some(())
    });
    assert!(counters(&shop)[1] >= before[1]);

    // A tenant's data survives a crash like all other data.
    let (shop, all) = (shop.tls, all.tls);
    b.kill();
    a.kill();
    // At startup, each node compares its replicas with the other node's.
    let (_b, a) = (place.start_waiting("b"), place.start("a", &[]));
    let client = |tls| Tenant { node: &a, tls };
    assert_eq!((client(shop).add(7, 1), client(all).add(7, 1)), (Ok(4), Ok(8)));
}

#[test]
fn a_tenant_uses_a_shared_actor_but_cannot_stop_or_delete_it() {
    let place = Place::new();
    let config = place.config("a", "");
    let text = std::fs::read_to_string(&config).unwrap().replace("[actors]\n", "[actors]\nshared = [\"counter\"]\n");
    std::fs::write(config, text).unwrap();
    let a = place.start("a", &[]);
    let shop = Tenant { node: &a, tls: place.folder("shop").to_str().unwrap().into() };
    a.json(&["cluster", "tenant", "shop", "--yes"]);
    a.json(&["cluster", "certificate", "--role", "operate", "--tenant", "shop", "--out", &shop.tls]);
    assert_eq!(shop.add(7, 42), Ok(42));
    for verb in ["stop", "delete"] {
        let change = ["actor", verb, "counter", "7", "--yes"];
        for (code, _, stderr) in [shop.run(&change), a.run(&[&change[..], &["--tenant", "shop"]].concat())] {
            assert!(code != 0 && stderr.contains("all tenants share"), "{verb}: {stderr}");
        }
    }
    let (_, stdout, stderr) = shop.run(&["actor", "inspect", "counter", "7"]);
    assert!(stdout.contains("42"), "{stdout}{stderr}");
    a.json(&["actor", "delete", "counter", "7", "--yes"]);
    assert_eq!(shop.add(7, 1), Ok(1), "the default tenant may delete it");
}

#[test]
#[ignore = "slow"]
fn a_tenant_without_actors_is_removed_with_its_clients_and_dead_letters() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let b = place.join("b", &a);
    let tls = place.folder("shop");
    let shop = Tenant { node: &a, tls: tls.to_str().unwrap().into() };
    let issue = ["cluster", "certificate", "--role", "operate", "--tenant", "shop", "--out", &shop.tls];
    a.json(&["actor", "ask", "counter", "7", r#"{"Add": {"amount": 5}}"#]);
    let remove = ["cluster", "tenant", "shop", "--remove", "--yes"];
    assert!(a.fails(&remove).contains("the cluster has no tenant `shop`"));
    assert!(a.fails(&["cluster", "tenant", "default", "--remove", "--yes"]).contains("cannot be removed"));
    a.json(&["cluster", "tenant", "shop", "--yes"]);
    a.json(&issue);
    a.json(&["http", "token", "create", "--name", "till", "--role", "use", "--tenant", "shop"]);
    assert_eq!(shop.add(7, 2), Ok(2));
    assert!(a.fails(&remove[..4]).contains("--yes"));
    assert!(shop.run(&remove).2.contains("only clients of the tenant `default` may remove a tenant"));

    // The node that receives the request has no shards, so the actors are counted on the other node.
    let refused = testkit::until("the count", || Some(b.fails(&remove)).filter(|why| why.contains("it has")));
    assert!(refused.contains("it has 1 actor") && refused.contains("actor delete --tenant shop --all"), "{refused}");
    assert_eq!(b.json(&["cluster", "tenant"])["tenants"][0]["quota"]["actors"], Value::Null);

    // A client that stays connected leaves a dead letter. A second dead letter belongs to the default tenant.
    let runtime = Runtime::new().unwrap();
    let identity = Identity::load(Files::client(&tls), Role::Client, &RealNetwork).unwrap();
    let options = Options::new(a.address.clone(), identity).with::<counter::Actor>();
    let connected = runtime.block_on(Client::connect(options)).unwrap();
    let ask = || runtime.block_on(connected.ask_with(7u64, counter::Message::Add { amount: 1 }, PATIENCE));
    assert!(ask().is_ok());
    a.json(&["cluster", "tenant", "shop", "--actors", "1"]);
    let letters = || a.json(&["deadletter", "list"])["letters"].as_array().unwrap().clone();
    let mut key = 1_000u64;
    testkit::until("the quota is used up", || {
        key += 1;
        shop.add(key, 1).err().inspect(|why| assert!(why.contains("used up its quota"), "{why}"))
    });
    runtime.block_on(connected.tell(key, counter::Message::Add { amount: 1 })).unwrap();
    a.json(&["actor", "tell", "rod", "run", r#"{"Flow": {"steps": 4000000000}}"#]);
    testkit::until("the actor is stopped", || (a.run(&["actor", "stop", "rod", "run", "--yes"]).0 == 0).then_some(()));
    let has = |reason: &str| letters().iter().any(|letter| letter["reason"] == reason);
    testkit::until("both have a dead letter", || (has("over_quota") && has("stopped")).then_some(()));
    for key in (1_001..key).chain([7]) {
        a.json(&["actor", "delete", "counter", &key.to_string(), "--tenant", "shop", "--yes"]);
    }

    let removed = testkit::until("the removal", || Some(b.run(&testkit::for_json(&remove))).filter(|ran| ran.0 == 0));
    assert_eq!(serde_json::from_str::<Value>(&removed.1).unwrap()["removed"], "shop");
    assert!(ask().is_err(), "a client that is still connected creates no actor");
    testkit::until("the client is cut off", || ask().unwrap_err().to_string().contains("was removed").then_some(()));
    // The last tenant was removed, but its certificates do not fall back to the default tenant.
    assert!(shop.add(7, 1).unwrap_err().contains("the tenant `shop` was removed"));
    testkit::until("its dead letters are dropped", || (!has("over_quota")).then_some(()));
    assert!(has("stopped"), "the letters of others stay");
    let is_removal = |line: &&Value| line["what"]["Cluster"]["RemoveTenant"]["name"] == "shop";
    audited(&b, |lines| lines.iter().filter(is_removal).find(|line| line["outcome"] == "done").map(|_| ()));

    a.json(&["cluster", "tenant", "shop", "--yes"]);
    assert!(shop.add(7, 1).unwrap_err().contains("issued for an earlier tenant `shop`"));
    assert_eq!(a.json(&["http", "token", "list"])["tokens"][0]["state"], "revoked");
    a.json(&issue);
    a.json(&["events", "create", "counter", "--consumer", "of-an-older-operator", "--tenant", "shop"]);
    assert_eq!(shop.add(7, 1), Ok(1), "a tenant of the same name is a new one");
    a.json(&["actor", "delete", "counter", "7", "--tenant", "shop", "--yes"]);

    // The shards of an unreachable node may contain actors of the tenant.
    b.kill();
    testkit::until("the refusal", || a.fails(&remove).contains("these nodes did not answer: `b`").then_some(()));
}
