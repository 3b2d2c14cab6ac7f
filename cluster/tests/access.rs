//! Every request against every role and tenant, with real certificates and the agreed state of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use ringhold_actor::id::TypeId;
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::state::{Admission, Command, Member, Quota, State, VERSION, sample};
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::Permission::{self, Observe, Operate, Use};
use ringhold_wire::tls::{Authority, DEFAULT_TENANT, Grant, Principal, SigningRequest, pem_certificates};
use ringhold_wire::wire::{
    ActorRequest, CLUSTER_RULES, Code, EditScope, Failed, RULES, Request, Tenants, decode_beginning, events, table,
};

use Who::*;

/// The tenants whose clients may make a request, and the actors that they reach.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Who {
    Nobody,
    OnlyDefault,
    /// The request names no actors, or only by a number that the tenant has received.
    Everyone,
    /// Each tenant, for its own actors. It may read those of a shared type.
    Reader,
    /// Each tenant, for its own actors.
    Owner,
    /// Each tenant sees its own actors, and the default tenant's operators see all.
    Lister,
}

/// The lowest role and the tenants for each [kind] of request.
const TABLE: &[(Permission, Who, &str)] = &[
    (Observe, Everyone, "Health Owners ActorTypes Tenancy Settle Cluster.TypeVersions Cluster.Schema"),
    (Observe, Everyone, "Table.Keep Table.Close Table.KeepHistories Table.Devices Table.More Table.BroadcastFailures"),
    (Observe, Reader, "Inspect OfActor.Inspect Table.Snapshot Table.Read"),
    (Observe, Owner, "Events.List Failures Recent.SlowAsks Recent.Traces Recent.Trace"),
    (Observe, Lister, "Busy DeadLetters DeadLettersOf.List Cluster.LetterDetails"),
    (
        Observe,
        OnlyDefault,
        "Status Devices Latencies TenantUse Recent.History Cluster.Status Cluster.Statuses Cluster.Shards",
    ),
    (
        Observe,
        OnlyDefault,
        "Cluster.Plan Cluster.Loads Cluster.Latencies Cluster.Balancing Cluster.Disks Cluster.Scrub",
    ),
    (
        Observe,
        OnlyDefault,
        "Cluster.Revoked Cluster.Tenants Cluster.TenantCount Cluster.Program Cluster.DeployProgress",
    ),
    (Observe, OnlyDefault, "Cluster.StoredMessages"),
    (Use, Owner, "DeleteActor OfActor.DeleteActor Edit.Check Edit.Stage Edit.Import Edit.Delete"),
    (Use, Owner, "Events.Open Events.Ready Events.Read Events.Ack Events.Delete"),
    (Operate, Owner, "StopActor OfActor.StopActor"),
    (Operate, OnlyDefault, "RetryDeadLetters DropDeadLetters DeadLettersOf.Retry DeadLettersOf.Drop"),
    (Operate, OnlyDefault, "LeaveBackend Retry Drain LogLevel Audit Cluster.ProgramSource Cluster.Deploy Cluster.Set"),
    (
        Operate,
        OnlyDefault,
        "Cluster.Migrate Cluster.Drain Cluster.Remove Cluster.Forsake Cluster.Token Cluster.TokenForHolder",
    ),
    (
        Operate,
        OnlyDefault,
        "Cluster.Certificate Cluster.Revoke Cluster.AccessTokens Cluster.SetTenant Cluster.RemoveTenant",
    ),
    (Operate, OnlyDefault, "Cluster.BackUp Cluster.BackupPart Cluster.EndBackup"),
    (Observe, Nobody, "Resend Events.Backlogs Edit.OfNode"),
];

/// The tenant that each certificate names, and the number of the tenant that it reaches.
const HOLDERS: [(&str, &str, Option<u8>); 6] = [
    ("the default tenant", DEFAULT_TENANT, Some(0)),
    ("a tenant that was added after the issue", "shop", Some(1)),
    ("a tenant that never existed", "typo", None),
    ("a removed tenant", "gone", None),
    ("a removed tenant whose name is used again", "bank", None),
    ("the second tenant with its name", "bank", Some(4)),
];

fn kind(request: &Request) -> String {
    let name =
        |value: &dyn Debug| format!("{value:?}").chars().take_while(char::is_ascii_alphabetic).collect::<String>();
    match request {
        Request::Cluster(request) => format!("Cluster.{}", name(request)),
        Request::Table(table::Request::Events(request)) => format!("Events.{}", name(&request.action)),
        Request::Table(request) => format!("Table.{}", name(request)),
        Request::Edit(edit) if matches!(edit.scope, EditScope::Node { .. }) => "Edit.OfNode".into(),
        Request::Edit(edit) => format!("Edit.{}", name(&edit.step)),
        Request::Recent(request) => format!("Recent.{}", name(&request.query)),
        Request::DeadLettersOf { request, .. } => format!("DeadLettersOf.{}", name(request)),
        Request::OfActor { request: ActorRequest::StopActor { frees: true }, .. } => "OfActor.DeleteActor".into(),
        Request::OfActor { request, .. } => format!("OfActor.{}", name(request)),
        Request::StopActor { frees: true, .. } => "DeleteActor".into(),
        request => name(request),
    }
}

/// Returns requests of every kind, including future ones: all that decode from a variant's number and zeros, with one more byte set.
/// That byte reaches the variants of nested enums, and forges the fields that the node must set.
fn every_request() -> Vec<Request> {
    let mut requests = BTreeMap::new();
    for variant in 0..64 {
        for (at, value) in (1..16).flat_map(|at| (0..64).map(move |value| (at, value))) {
            let mut bytes = [0; 128];
            (bytes[0], bytes[at]) = (variant, value);
            let action = decode_beginning::<events::Action>(&bytes).ok().map(Request::from);
            for request in decode_beginning::<Request>(&bytes).ok().into_iter().chain(action) {
                requests.entry((kind(&request), at, value.min(2))).or_insert(request);
            }
        }
    }
    let mut requests: Vec<Request> = requests.into_values().collect();
    let stop = |request: &Request| match request {
        Request::OfActor { actor, .. } => {
            Some(Request::OfActor { actor: actor.clone(), request: ActorRequest::StopActor { frees: true } })
        }
        _ => None,
    };
    requests.extend(requests.iter().find_map(stop));
    let reached: BTreeSet<&str> = requests.iter().map(|request| request.rule().what).collect();
    let missed: Vec<_> = RULES.iter().chain(CLUSTER_RULES).filter(|rule| !reached.contains(rule.what)).collect();
    assert!(missed.is_empty(), "no request for {missed:?}");
    requests
}

/// Returns the field in which a request names a tenant, if it has one.
fn named_tenant(request: &mut Request) -> Option<&mut Option<String>> {
    match request {
        Request::OfActor { actor, .. } => Some(&mut actor.tenant),
        Request::Table(table::Request::Read { query, .. }) => Some(&mut query.tenant),
        Request::Edit(edit) => Some(&mut edit.tenant),
        _ => None,
    }
}

/// How the node knows the type that all requests name.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Type {
    Separate,
    Shared,
    Unknown,
}

/// A node's view, in which a tenant's actors have the type id 1,000 plus its number.
struct Node<'a>(&'a State, Type);

impl Tenants for Node<'_> {
    fn tenant(&self, name: &str) -> Result<Tenant, String> {
        self.0.tenant_number(name).map(Tenant)
    }

    fn id_for(&self, tenant: Tenant, _: TypeId) -> TypeId {
        TypeId(1_000 + if self.1 == Type::Separate { u32::from(tenant.0) } else { 0 })
    }

    fn owner(&self, id: TypeId) -> Option<(&str, Tenant)> {
        (self.1 != Type::Unknown).then_some(("prices", Tenant((id.0 - 1_000) as u8)))
    }
}

/// Returns a cluster with the history that [`HOLDERS`] describes, and the certificates of each holder for each role.
fn cluster() -> (State, [[Principal; 3]; 6]) {
    let authority = Authority::in_memory(&RealNetwork).unwrap();
    let issue = |tenant: &str, role| {
        let (request, _) =
            SigningRequest::new("app", Some(Grant { tenant: tenant.into(), role }), &RealNetwork).unwrap();
        let pem = authority.sign_request(&request, &RealNetwork).unwrap();
        Principal::of(&pem_certificates(&pem, "app.pem".as_ref()).unwrap()[0]).unwrap()
    };
    let holders = HOLDERS.map(|(_, tenant, _)| Permission::ALL.map(|role| issue(tenant, role)));
    let mut state = sample::founded(4);
    let admission = sample::admission(Member { versions: (1, VERSION), ..sample::member(1) }, true);
    state.apply(Command::Admit(Admission { devices: Vec::new(), ..admission })).unwrap();
    assert!(state.tenant_of(&holders[1][0]).is_err(), "the cluster has no tenant yet");
    let add =
        |name: &str| Command::SetTenant { name: name.into(), quota: Quota { actors: Some(0), ..Quota::default() } };
    let remove = |number| Command::RemoveTenantAt { number, now_us: holders[5][0].issued_us };
    for command in [add("shop"), add("gone"), add("bank"), remove(2), remove(3), add("bank")] {
        state.apply(command).unwrap();
    }
    (State::from_bytes(&state.to_bytes().unwrap()).unwrap(), holders)
}

/// Returns the numbers that follow a text in a request's description.
fn numbers_after(prefix: &str, radix: u32, request: &Request) -> Vec<u32> {
    let number = |rest: &str| u32::from_str_radix(rest.split(|c: char| !c.is_alphanumeric()).next()?, radix).ok();
    format!("{request:?}").split(prefix).skip(1).filter_map(number).collect()
}

/// Checks the outcome of a request from a client of the tenant `own`, about the actors of the tenant `target`.
fn check(
    request: &Request,
    outcome: Result<Request, Failed>,
    role: Permission,
    (own, target): (u8, u8),
    of: Type,
) -> bool {
    let kind = kind(request);
    let row = TABLE.iter().find(|(.., kinds)| kinds.split(' ').any(|listed| listed == kind));
    let &(needs, who, _) = row.unwrap_or_else(|| panic!("the table has no row for `{kind}`"));
    let sees_all = own == 0 && role == Operate;
    let names_type = matches!(who, Reader | Owner) && format!("{request:?}").contains("type_id");
    let is_foreign = names_type && target != 0 && (of == Type::Unknown || of == Type::Shared && who == Owner);
    let is_allowed = role >= needs
        && who != Nobody
        && (who != OnlyDefault || own == 0)
        && (target == own || sees_all)
        && !is_foreign;
    let allowed = match outcome {
        Ok(allowed) if is_allowed => allowed,
        Err(refusal) => return !is_allowed && matches!(refusal.code(), Code::Denied | Code::UnknownType),
        Ok(_) => return false,
    };
    let (ids, tenants) = (numbers_after("type_id: ", 16, &allowed), numbers_after("tenant: ", 10, &allowed));
    match who {
        Nobody | OnlyDefault => true,
        Everyone => ids.is_empty() && tenants.is_empty(),
        Lister => numbers_after("tenant: Some(", 10, &allowed) == Vec::from_iter((!sees_all).then_some(u32::from(own))),
        Reader | Owner => {
            let id = 1_000 + if of == Type::Separate { u32::from(target) } else { 0 };
            let is_confined =
                ids.iter().all(|found| *found == id) && tenants.iter().all(|found| *found == u32::from(target));
            is_confined && ids.len() + tenants.len() > 0
        }
    }
}

#[test]
fn a_certificate_reaches_only_what_it_was_issued_for() {
    let (state, certificates) = cluster();
    let requests = every_request();
    let listed: BTreeSet<String> = TABLE.iter().flat_map(|(.., kinds)| kinds.split(' ')).map(String::from).collect();
    assert_eq!(requests.iter().map(kind).collect::<BTreeSet<_>>(), listed, "the table must list every request");

    for ((holder, _, reaches), clients) in HOLDERS.into_iter().zip(certificates) {
        for client in clients {
            assert_eq!(state.tenant_of(&client).ok(), reaches, "{holder}");
            let Some(own) = reaches else { continue };
            for mut request in requests.iter().cloned() {
                for (name, target) in [(None, own), (Some(DEFAULT_TENANT), 0), (Some("shop"), 1), (Some("bank"), 4)] {
                    match named_tenant(&mut request) {
                        Some(named) => *named = name.map(String::from),
                        None if name.is_some() => continue,
                        None => {}
                    }
                    for of in [Type::Separate, Type::Shared, Type::Unknown] {
                        let outcome = request.clone().authorize(&client, Tenant(own), &Node(&state, of));
                        let role = client.grant.role;
                        let is_right = check(&request, outcome.clone(), role, (own, target), of);
                        assert!(is_right, "{role} of {holder}, {of:?} type: {request:?} gives {outcome:?}");
                    }
                }
            }
        }
    }
}
