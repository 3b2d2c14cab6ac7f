//! Edits in a cluster: moving shards, the loss of a node, tenants, roles and the audit log.

use ringhold::client::{Client, Edited, Existing, ImportOptions};
use ringhold::node::Node;
use ringhold_actor::actor::Actor;
use ringhold_actor::outbox::SHARDS;
use ringhold_cluster::state::Command;
use ringhold_wire::tls::{Authority, Permission, Role};
use ringhold_wire::wire::{Request, admin};
use serde_json::{Value, json};

use super::actors::{counter, purse};
use super::{Load, cents, connect, created, delete, how, import, import_purses, purse_of, setup};
use crate::setup::{authority, options, options_of};
use crate::testkit::{PATIENCE, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn every_shard_is_edited_once_while_shards_move_and_what_was_edited_outlives_its_node() {
    let authority = authority();
    let a = setup(1, &authority).start_member(None).await;
    let thrice = Command::Set { name: "replication_factor".into(), value: "3".into() };
    a.cluster().unwrap().control().propose(thrice, PATIENCE).await.unwrap().unwrap();
    let b = setup(2, &authority).start_member(Some(&a)).await;
    let c = setup(3, &authority).start_member(Some(&a)).await;
    let is_well = async || {
        let cluster = a.cluster().unwrap();
        let members = cluster.control().members();
        members.voters.len() == 3
            && !members.changing
            && cluster.state().devices.values().all(|of| of.in_sync.len() == 3)
    };
    eventually("all vote and have copies", is_well, |is_well| *is_well).await;
    let client = connect(options(&b, &authority, Role::Client)).await;
    let load = Load::start(&client);

    // Move a sixth of the shards at a time, so that some move before, during and after each edit.
    let moves = async |sixths: [(usize, u16); 2]| {
        for (sixth, to) in sixths {
            let shards = || (0..SHARDS).filter(|shard| shard % 6 == sixth).collect();
            let moved = async || a.migrator().migrate_to(shards(), to).await.map_err(|why| why.to_string());
            eventually("the shards move", moved, Result::is_ok).await.unwrap();
        }
    };
    let (imported, ()) = tokio::join!(import_purses(&client, how(Existing::Keep), 0..20_000), moves([(1, 1), (2, 2)]));
    assert_eq!(imported.unwrap(), created(20_000));
    let (deleted, ()) = tokio::join!(delete(&client, Some("cents >= 10000"), None), moves([(4, 1), (5, 2)]));
    assert_eq!(deleted.unwrap(), 10_000);
    let replaced = import_purses(&client, how(Existing::Replace), 9_000..11_000).await.unwrap();
    assert_eq!(replaced, Edited { replaced: 1_000, ..created(1_000) });
    load.end().await;

    // The client's node stops, and another node takes over from its replicas. The counts may omit the stopped node's
    // work.
    let (deleted, _) = tokio::join!(delete(&client, Some("cents >= 5000"), None), b.drain());
    assert!(deleted.unwrap() <= 6_000);
    for key in 4_990..5_000 {
        assert_eq!(cents(&client, key).await, key as i64);
    }
    assert_eq!(delete(&client, Some("cents >= 5000"), None).await.unwrap(), 0);
    assert_eq!(delete(&client, None, None).await.unwrap(), 5_000);
    drop(c);
}

async fn client_of(node: &Node, authority: &Authority, tenant: &str, role: Permission) -> Client {
    connect(options_of(node, authority, tenant, role)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_tenant_edits_its_own_actors_within_its_quota_and_the_audit_log_says_so() {
    let (authority, folder) = (authority(), tempfile::tempdir().unwrap());
    let mut setup = setup(1, &authority);
    (setup.folder, setup.config.actors.shared) = (Some(folder.path().join("data")), vec!["counter".into()]);
    let node = setup.start_member(None).await;
    let operator = connect(options(&node, &authority, Role::Operator)).await;
    let quota = admin::Quota { actors: Some(10), ..Default::default() };
    operator
        .request(Request::Cluster(admin::Request::SetTenant { name: "shop".into(), quota }), PATIENCE)
        .await
        .unwrap();
    let shop = client_of(&node, &authority, "shop", Permission::Use).await;
    let user = client_of(&node, &authority, "default", Permission::Use).await;
    let observer = client_of(&node, &authority, "default", Permission::Observe).await;
    let of_shop = || ImportOptions { tenant: Some("shop".into()), ..how(Existing::Keep) };

    assert_eq!(import_purses(&user, how(Existing::Keep), 0..30).await.unwrap(), created(30));
    let alice = ringhold::Key::name("alice").unwrap().0;
    import(&shop, &purse::Actor::schema(), of_shop(), [(alice, purse_of(-5))]).await.unwrap();
    assert_eq!(import_purses(&operator, of_shop(), 1..10).await.unwrap(), created(9));
    let why = import_purses(&shop, how(Existing::Replace), 5..11).await.unwrap_err().to_string();
    assert!(
        why.contains("with 1 new actors, tenant `shop` would have 11 actors there, and its quota allows 10"),
        "{why}"
    );

    for (refused, expected) in [
        (delete(&observer, None, None).await.map(drop), "needs the role `use`"),
        (import_purses(&observer, how(Existing::Keep), 0..0).await.map(drop), "needs the role `use`"),
        (delete(&user, None, Some("shop")).await.map(drop), "needs the role `operate`"),
        (
            import_purses(&shop, ImportOptions { tenant: Some("default".into()), ..of_shop() }, 0..1).await.map(drop),
            "`operate`",
        ),
        (delete(&operator, None, Some("shoe")).await.map(drop), "`shoe`"),
        (shop.delete_where(&counter::Actor::schema(), None, None, PATIENCE).await.map(drop), "all tenants share"),
    ] {
        let why = refused.unwrap_err().to_string();
        assert!(why.contains(expected), "{why}");
    }

    assert_eq!(delete(&shop, Some("cents < 0"), None).await.unwrap(), 1);
    assert_eq!(delete(&operator, None, Some("shop")).await.unwrap(), 9);
    assert_eq!(delete(&user, None, None).await.unwrap(), 30);

    let read = async || {
        let log = std::fs::read_to_string(folder.path().join("data/audit.log")).unwrap_or_default();
        log.lines().filter_map(|line| serde_json::from_str(line).ok()).collect::<Vec<Value>>()
    };
    let lines = eventually("the tenant and seven edits are logged", read, |lines| lines.len() == 8).await;
    let import = json!({"ImportActors": {"type": "purse", "tenant": "shop", "source": "a test", "replace": false}});
    assert_eq!((&lines[2]["what"], &lines[2]["keys"]), (&import, &json!(["alice"])));
    assert_eq!((&lines[4]["outcome"], &lines[4]["actors"]["replaced"]), (&json!("failed"), &json!(0)));
    assert_eq!(lines[5]["what"], json!({"DeleteActors": {"type": "purse", "tenant": "shop", "where": "cents < 0"}}));
    assert_eq!((&lines[5]["keys"], &lines[5]["outcome"]), (&json!(["alice"]), &json!("done")));
    assert_eq!((&lines[7]["actors"]["deleted"], lines[7]["keys"].as_array().unwrap().len()), (&json!(30), 20));
}
