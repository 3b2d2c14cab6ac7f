//! Every refusal of a node is classified alike by the Rust client, the command line and the gateway. A scripted node sends them.
//! `node/python/tests/test_codes.py` adds Python, with the refusals of a real node.

use ringhold::client::{self, Client, Code, Failed};
use ringhold::shipped::account;
use ringhold_actor::actor::Actor;
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{Authority, Files, Identity, Role};
use ringhold_wire::wire::{ActorType, Key64, Request, Response};
use serde_json::{Value, json};

use super::{Http, command};
use crate::testkit::scripted::{Script, serve};
use crate::testkit::{self, PATIENCE};

/// Returns a refusal for each code that nodes send.
fn refusals() -> Vec<(Failed, Code)> {
    let sent_by_nodes = Code::ALL.iter().filter(|code| **code < Code::InvalidArgument);
    sent_by_nodes.map(|&code| (Failed::new(code, "refused"), code)).collect()
}

/// Answers the inspection of the account `n` with refusal `n`.
struct Refuser;

impl Script for Refuser {
    fn request(&self, request: Request) -> Option<Response> {
        let schema = account::Actor::schema();
        let (type_id, layout_hash) = (schema.type_id(), schema.layout_hash());
        Some(match request {
            Request::ActorTypes => Response::ActorTypes(vec![ActorType {
                type_id,
                layout_hash,
                schema,
                is_python: false,
                memory_bytes: 0,
                actors: 0,
                handled: 0,
                faults: 0,
            }]),
            Request::Inspect { key, .. } => Response::Failed(refusals().swap_remove(key.0 as usize).0),
            _ => Response::Failed(Failed::new(Code::InvalidRequest, "the script has no answer")),
        })
    }
}

#[test]
#[ignore = "slow"]
fn every_refusal_is_classified_alike_in_rust_on_the_command_line_and_over_http() {
    let data = tempfile::tempdir().unwrap();
    let tls = data.path().join("tls");
    Authority::open_or_create(&tls, &RealNetwork).unwrap();
    let identity = Identity::load(Files::node(&tls), Role::Node, &RealNetwork).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let server = serve(identity, &[account::Actor::schema()], Refuser);
    let address = server.address().to_string();

    let identity = Identity::load(Files::operator(&tls), Role::Operator, &RealNetwork).unwrap();
    let options = client::Options { connect_deadline: PATIENCE, ..client::Options::new(address.clone(), identity) };
    let client = runtime.block_on(Client::connect(options)).unwrap();
    let http = Http::spawn(&address, data.path(), &["--listen", "127.0.0.1:0"]).unwrap();
    http.until("/actors", 200);

    for (key, (sent, code)) in (0..).zip(refusals()) {
        let class = (&json!(code.name()), &json!(code.is_retry_safe()));

        let inspect = Request::Inspect { type_id: account::Actor::schema().type_id(), key: Key64(key) };
        let error = runtime.block_on(client.request(inspect, PATIENCE)).unwrap_err();
        assert_eq!(error.code(), code, "{sent:?}");

        let mut inspect = command(&address, data.path(), &["actor", "inspect", "account", &key.to_string()]);
        let (exit_code, stdout, stderr) = testkit::run(&mut inspect);
        assert_eq!(exit_code, i32::from(code.exit_code()), "{sent:?}: {stdout}{stderr}");
        let printed: Value = serde_json::from_str(&stdout).unwrap();
        assert_eq!((&printed["error"]["code"], &printed["error"]["retry_safe"]), class, "{sent:?}");

        let answer =
            http.get(&format!("/actors/account/{key}")).fails(code.http_status(), code.http_kind(), &sent.text);
        assert_eq!((&answer["code"], &answer["retry_safe"]), class, "{sent:?}");
    }
}
