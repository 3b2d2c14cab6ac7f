//! The role that each request needs, and the actors that a tenant reaches with it. This is the only such table;
//! `docs/roles.md` shows the same one.
//!
//! The node that a client is connected to enforces it (`authorize.rs`). Requests that this node then sends to other nodes for the
//! client are not checked again.

use std::fmt;

use super::events::Action;
use super::{
    ActorRequest, Code, EditRequest, EditScope, EditStep, Failed, LetterRequest, Request, admin, events, recent, table,
};
use crate::tls::{Permission, Principal};

/// A request's action, and the role that it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The action, as a phrase that can follow "to".
    pub what: &'static str,
    pub needs: Permission,
    /// Whether its outcome is written to the audit log.
    pub is_audited: bool,
    pub reach: Reach,
}

/// Which tenants may make a request, and which actors they reach with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// Only the default tenant.
    DefaultTenant,
    /// Every tenant: the request neither changes nor names actors.
    NoActors,
    /// Every tenant, for its own actors and those that all tenants share.
    OwnAndShared,
    /// Every tenant, for its own actors. Shared actors belong to the default tenant.
    Own,
    /// Like `Own`, but the default tenant's operators reach the actors of all tenants at once.
    OwnOrAll,
    /// No client: only nodes send it to each other.
    Nodes,
}

impl Rule {
    const fn new(what: &'static str, needs: Permission, is_audited: bool) -> Rule {
        Rule { what, needs, is_audited, reach: Reach::DefaultTenant }
    }

    const fn reaching(self, reach: Reach) -> Rule {
        Rule { reach, ..self }
    }

    const fn observe(what: &'static str) -> Rule {
        Rule::new(what, Permission::Observe, false)
    }

    const fn edit(what: &'static str, is_audited: bool) -> Rule {
        Rule::new(what, Permission::Use, is_audited).reaching(Reach::Own)
    }

    const fn operate(what: &'static str) -> Rule {
        Rule::new(what, Permission::Operate, true)
    }

    /// Creates a rule for the follow-up requests of an operation, of which only the first request is audited.
    const fn part_of(what: &'static str) -> Rule {
        Rule::new(what, Permission::Operate, false)
    }

    /// Checks whether the holder of a certificate may do it.
    ///
    /// # Errors
    /// The certificate lacks the role.
    pub fn allows(self, principal: &Principal) -> Result<(), Denied> {
        if principal.grant.role < self.needs {
            return Err(Denied { rule: self, has: principal.grant.role, is_unnamed: principal.is_unnamed });
        }
        Ok(())
    }
}

/// Why a client may not do something. `Display` is meant to be shown to users as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Denied {
    rule: Rule,
    has: Permission,
    is_unnamed: bool,
}

impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Denied { rule: Rule { what, needs, .. }, has, is_unnamed } = self;
        let verb = if *is_unnamed { "names no role, and so has" } else { "has" };
        write!(
            f,
            "permission denied: to {what}, a client needs the role `{needs}`, but your certificate {verb} `{has}`. "
        )?;
        match needs {
            Permission::Operate => write!(
                f,
                "Use `operator.pem` and `operator.key` from `tls` in a node's data directory. If they are lost, issue new ones \
                 on a machine that stores the authority's key (`ca.key`): `ringhold cluster certificate --role {needs} \
                 --authority DATA/tls --out DATA/tls`"
            ),
            Permission::Observe | Permission::Use => {
                write!(f, "An operator can issue one with `ringhold cluster certificate --role {needs}`")
            }
        }
    }
}

impl From<Denied> for Failed {
    fn from(denied: Denied) -> Failed {
        Failed::new(Code::Denied, denied.to_string())
    }
}

/// The rule for messages to actors.
pub const MESSAGES: Rule = Rule::new("send messages to actors", Permission::Use, false).reaching(Reach::OwnAndShared);

/// The rule for naming another tenant in a request about actors, beside the request's own.
pub const OTHER_TENANTS: Rule = Rule::new("read or change the actors of another tenant", Permission::Operate, false);

/// Declares a table of rules, and which request has which. There is no catch-all arm, so that each new request needs a rule here.
macro_rules! rules {
    ($(#[$about:meta])* $all:ident, $request:ty { $($pattern:pat => $rule:expr,)* } $(through { $($through:pat => $other:expr,)* })?) => {
        $(#[$about])*
        pub const $all: &[Rule] = &[$($rule,)*];

        impl $request {
            /// The patterns of the table, as text.
            #[cfg(test)]
            const PATTERNS: &str = stringify!($($pattern)* $($($through)*)?);

            /// Returns the rule for this request.
            pub fn rule(&self) -> Rule {
                match self {
                    $($pattern => $rule,)*
                    $($($through => $other,)*)?
                }
            }
        }
    };
}

rules! {
    /// The rules for requests to a node.
    RULES, Request {
        Request::Status => Rule::observe("read a node's status"),
        Request::Health => Rule::observe("read a node's health").reaching(Reach::NoActors),
        Request::Devices => Rule::observe("list a node's devices"),
        Request::Owners => Rule::observe("list which node owns which shard").reaching(Reach::NoActors),
        Request::ActorTypes => Rule::observe("list actor types").reaching(Reach::NoActors),
        Request::Inspect { .. } => Rule::observe("read an actor's state").reaching(Reach::OwnAndShared),
        Request::Table(
            table::Request::Snapshot { .. }
            | table::Request::Keep { .. }
            | table::Request::Close { .. }
            | table::Request::KeepHistories
            | table::Request::Devices
            | table::Request::Read { .. }
            | table::Request::More { .. }
        ) => Rule::observe("read tables of actors, and their changes").reaching(Reach::OwnAndShared),
        Request::Table(table::Request::Events(events::Request { action: Action::List, .. })) => Rule::observe("list the consumers of events").reaching(Reach::Own),
        Request::Table(table::Request::Events(events::Request { action: Action::Open { .. }, .. })) => Rule::edit("open a consumer of events", true),
        Request::Table(table::Request::Events(events::Request { action: Action::Ready(_) | Action::Read { .. } | Action::Ack { .. }, .. }))
            => Rule::edit("read and acknowledge events", false),
        Request::Table(table::Request::Events(events::Request { action: Action::Delete { .. }, .. })) => Rule::edit("delete a consumer of events", true),
        Request::Table(table::Request::Events(events::Request { action: Action::Backlogs, .. }))
            => Rule::observe("ask for one node's part of the consumers' backlogs").reaching(Reach::Nodes),
        Request::Edit(EditRequest { scope: EditScope::Node { .. }, .. }) => Rule::edit("ask for one node's part of an import or a deletion", false).reaching(Reach::Nodes),
        Request::Edit(EditRequest { step: EditStep::Check | EditStep::Stage { .. }, .. }) => Rule::edit("send rows to import", false),
        Request::Edit(EditRequest { step: EditStep::Import { .. }, .. }) => Rule::edit("import actors", true),
        Request::Edit(EditRequest { step: EditStep::Delete { .. }, .. }) => Rule::edit("delete actors by filter", true),
        Request::Busy(_) => Rule::observe("list the busiest actors").reaching(Reach::OwnOrAll),
        Request::Latencies => Rule::observe("read how long messages take on a node"),
        Request::Recent(recent::Request { query: recent::Query::History, .. }) => Rule::observe("read the metrics of the last hour"),
        Request::Recent(recent::Request { query: recent::Query::SlowAsks | recent::Query::Traces | recent::Query::Trace(_), .. })
            => Rule::observe("read slow asks and recent traces").reaching(Reach::Own),
        Request::Settle { .. } => Rule::observe("wait until no actor has anything left to do").reaching(Reach::NoActors),
        Request::DeadLetters { .. } => Rule::observe("read dead letters").reaching(Reach::OwnOrAll),
        Request::Failures(_) => Rule::observe("check for failed messages of the client and of its tenant's actors").reaching(Reach::Own),
        Request::Resend { .. } => Rule::part_of("send another node's dead letters again").reaching(Reach::Nodes),
        Request::RetryDeadLetters { .. } => Rule::operate("send dead letters again"),
        Request::DropDeadLetters { .. } => Rule::operate("drop dead letters"),
        Request::StopActor { frees: true, .. } => Rule::edit("delete an actor", true),
        Request::StopActor { frees: false, .. } => Rule::operate("stop an actor").reaching(Reach::Own),
        Request::LeaveBackend { .. } => Rule::operate("switch a device to its fallback"),
        Request::Retry { .. } => Rule::operate("make a device retry its GPU"),
        Request::Drain { .. } => Rule::operate("stop a node"),
        Request::LogLevel { .. } => Rule::operate("change how much a node logs"),
        Request::Audit { .. } => Rule::new("read the audit log", Permission::Operate, false),
        Request::TenantUse => Rule::observe("read what tenants use of a node"),
    }
    through {
        Request::Cluster(request) => request.rule(),
        Request::DeadLettersOf { request: request @ (LetterRequest::List { .. } | LetterRequest::Retry { .. } | LetterRequest::Drop { .. }), .. }
            => Request::from(request.clone()).rule(),
        Request::OfActor { actor, request: request @ (ActorRequest::Inspect | ActorRequest::StopActor { .. }) } => actor.by_id(*request).rule(),
        Request::Table(table::Request::BroadcastFailures { .. }) => Request::Settle { timeout_ms: 0 }.rule(),
        Request::Tenancy => Request::ActorTypes.rule(),
    }
}

rules! {
    /// The rules for requests to a cluster.
    CLUSTER_RULES, admin::Request {
        admin::Request::Status { .. } => Rule::observe("read the cluster's status"),
        admin::Request::Statuses => Rule::observe("read the status of all nodes"),
        admin::Request::Latencies => Rule::observe("read how long messages take on all nodes"),
        admin::Request::Shards => Rule::observe("list which device owns which shard"),
        admin::Request::Plan => Rule::observe("read the plan for moving shards"),
        admin::Request::Loads => Rule::observe("read the load of devices"),
        admin::Request::Balancing => Rule::observe("read how shards are spread"),
        admin::Request::Disks => Rule::observe("read the health of all nodes and their disks"),
        admin::Request::Scrub => Rule::observe("read the results of a node's scrubbing"),
        admin::Request::Program => Rule::observe("list the revisions of the program"),
        admin::Request::ProgramSource(_) => Rule::new("read the source of the program", Permission::Operate, false),
        admin::Request::Deploy(_) => Rule::operate("deploy a revision of the program"),
        admin::Request::Set { .. } => Rule::operate("change a setting"),
        admin::Request::Migrate { .. } => Rule::operate("move shards"),
        admin::Request::Drain { .. } => Rule::operate("drain a node"),
        admin::Request::Remove { .. } => Rule::operate("remove a node"),
        admin::Request::Forsake { .. } => Rule::operate("continue without data that only a lost node had"),
        admin::Request::Token { .. } => Rule::operate("make a join token"),
        admin::Request::TokenForHolder { .. } => Rule::operate("make a join token for a node that receives the authority's key"),
        admin::Request::Certificate(_) => Rule::operate("issue a certificate"),
        admin::Request::Revoke { .. } => Rule::operate("revoke a certificate"),
        admin::Request::Revoked => Rule::observe("list revoked certificates"),
        admin::Request::AccessTokens => Rule::new("list the gateway's tokens", Permission::Operate, false),
        admin::Request::SetTenant { .. } => Rule::operate("add a tenant, or change its quota"),
        admin::Request::Tenants => Rule::observe("list tenants"),
        admin::Request::RemoveTenant { .. } => Rule::operate("remove a tenant"),
        admin::Request::TenantCount { .. } => Rule::observe("count a tenant's actors on a node"),
        admin::Request::BackUp { .. } => Rule::operate("back up the cluster"),
        admin::Request::BackupPart { .. } => Rule::part_of("fetch a part of a backup"),
        admin::Request::EndBackup { .. } => Rule::part_of("end a backup"),
    }
    through {
        admin::Request::DeployProgress => admin::Request::Program.rule(),
        admin::Request::TypeVersions => Request::ActorTypes.rule(),
        admin::Request::Schema { .. } => Request::ActorTypes.rule(),
        admin::Request::StoredMessages(_) => Request::Cluster(admin::Request::Disks).rule(),
        admin::Request::LetterDetails { .. } => Request::DeadLetters { filter: Default::default(), limit: 0 }.rule(),
    }
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;
    use serde::de::value::{Error, StrDeserializer};

    use super::*;
    use crate::tls::Grant;

    /// Returns the variants of an enum that no pattern names.
    fn missing<T: DeserializeOwned + fmt::Debug>(path: &str, patterns: &str) -> Vec<String> {
        // The error lists the variants: "unknown variant `?`, expected one of `A`, `B`".
        let error = T::deserialize(StrDeserializer::<Error>::new("?")).unwrap_err().to_string();
        let variants: Vec<String> = error.split('`').skip(3).step_by(2).map(|name| format!("{path}::{name}")).collect();
        assert!(variants.len() > 1, "{error}");
        let named: Vec<&str> = patterns.split(|c: char| !c.is_alphanumeric() && c != ':').collect();
        variants.into_iter().filter(|variant| !named.contains(&variant.as_str())).collect()
    }

    /// The compiler refuses a request without a rule. This test also refuses a wildcard that would hide one.
    #[test]
    fn the_table_names_every_request() {
        let missing = [
            missing::<Request>("Request", Request::PATTERNS),
            missing::<table::Request>("table::Request", Request::PATTERNS),
            missing::<Action>("Action", Request::PATTERNS),
            missing::<EditStep>("EditStep", Request::PATTERNS),
            missing::<recent::Query>("recent::Query", Request::PATTERNS),
            missing::<LetterRequest>("LetterRequest", Request::PATTERNS),
            missing::<ActorRequest>("ActorRequest", Request::PATTERNS),
            missing::<admin::Request>("admin::Request", admin::Request::PATTERNS),
        ];
        assert_eq!(missing.concat(), Vec::<String>::new(), "these requests have no rule of their own");
    }

    #[test]
    fn the_documentation_shows_the_same_table() {
        let row = |rule: &Rule| {
            let audited = if rule.is_audited { "yes" } else { "" };
            let reach = match rule.reach {
                Reach::DefaultTenant => "",
                Reach::NoActors => "yes",
                Reach::OwnAndShared => "own and shared actors",
                Reach::Own => "own actors",
                Reach::OwnOrAll => "own actors; `default` needs `operate` to see those of others",
                Reach::Nodes => "no client at all",
            };
            format!("| {} | `{}` | {audited} | {reach} |\n", rule.what, rule.needs).replace("  ", " ")
        };
        let table: String = [&[MESSAGES, OTHER_TENANTS], RULES, CLUSTER_RULES].concat().iter().map(row).collect();
        let documented = include_str!("../../../../docs/roles.md");
        assert!(documented.contains(&table), "docs/roles.md must contain these rows:\n{table}");
    }

    #[test]
    fn a_refusal_names_the_role_that_there_is_and_the_one_that_is_needed() {
        let of = |role, is_unnamed| Principal {
            subject: String::new(),
            grant: Grant::new(role),
            is_unnamed,
            serial: Vec::new(),
            issued_us: 0,
        };
        let drain = Request::Cluster(admin::Request::Drain { node: 1, draining: true }).rule();
        assert_eq!(drain.allows(&of(Permission::Operate, false)), Ok(()));
        let why = drain.allows(&of(Permission::Use, false)).unwrap_err().to_string();
        assert!(why.starts_with(
            "permission denied: to drain a node, a client needs the role `operate`, but your certificate has `use`"
        ));
        let why = drain.allows(&of(Permission::Use, true)).unwrap_err().to_string();
        assert!(why.contains("names no role, and so has `use`") && why.contains("--role operate"), "{why}");
        assert!(MESSAGES.allows(&of(Permission::Observe, false)).is_err());
        assert_eq!(Request::Status.rule().allows(&of(Permission::Observe, false)), Ok(()));
    }
}
