//! `cluster tenant`: the teams that share a cluster, and how much each may use.

use clap::Args;
use ringhold_cluster::state::Quota;
use ringhold_kernels::tenant::TENANTS_MAX;
use ringhold_wire::tls::{DEFAULT_TENANT, check_tenant};
use ringhold_wire::wire::admin::{Request, Response, Tenant};
use serde_json::json;

use super::{another_answer, change};
use crate::cli::Globals;
use crate::cli::connect::{self, Connection};
use crate::cli::exit::{self, Failure};
use crate::cli::output::{Output, Table, bytes, number};
use crate::cli::values::{Limit, count_limit, size_limit};

/// A tenant, and its quotas.
#[derive(Args)]
pub struct Options {
    /// The tenant to add, change or remove; without a name, all are listed
    name: Option<String>,

    /// How many actors it may have: a number, or `none` for no limit
    #[arg(long, value_name = "COUNT", value_parser = count_limit, requires = "name")]
    actors: Option<Limit>,

    /// How much memory its actors may take: 500MiB, 4GiB, or `none`
    #[arg(long, value_name = "SIZE", value_parser = size_limit, requires = "name")]
    memory: Option<Limit>,

    /// How many messages its clients may send in a second: a number, or `none`
    #[arg(long, value_name = "COUNT", value_parser = count_limit, requires = "name")]
    messages: Option<Limit>,

    /// Remove it. It must have no actors: `ringhold actor delete --tenant NAME --all` deletes them
    #[arg(long, requires = "name", conflicts_with_all = ["actors", "memory", "messages"])]
    remove: bool,

    /// Add or remove it without asking
    #[arg(long)]
    yes: bool,
}

pub fn tenant(globals: &Globals, options: &Options, output: Output) -> Result<u8, Failure> {
    if let Some(name) = &options.name {
        check_tenant(name).map_err(Failure::usage)?;
        if name == DEFAULT_TENANT {
            let what = if options.remove { "cannot be removed" } else { "has no quotas" };
            return Err(Failure::usage(format!(
                "`{DEFAULT_TENANT}` is every client whose certificate names no other tenant, and {what}"
            )));
        }
        if options.remove {
            return connect::run(globals, async |node: &Connection| remove(node, name, options.yes, output).await);
        }
    }
    connect::run(globals, async |node: &Connection| {
        let (mut tenants, silent) = tenants(node).await?;
        if let Some(name) = &options.name {
            let there = tenants.iter().find(|tenant| tenant.name == *name);
            if there.is_none() && !options.yes {
                output.confirm(&effect_of_adding(name, tenants.is_empty()), "Add it?")?;
            }
            let quota = options.changed(there.map(|tenant| tenant.quota).unwrap_or_default());
            if there.is_none_or(|tenant| tenant.quota != quota) {
                change(node, Request::SetTenant { name: name.clone(), quota }).await?;
            }
            let mut changed = there.cloned().unwrap_or_else(|| Tenant { name: name.clone(), ..Tenant::default() });
            changed.quota = quota;
            tenants = vec![changed];
        }
        output.result(json!({"tenants": tenants, "silent": silent}), || text(&tenants, &silent));
        Ok(exit::OK)
    })
}

async fn remove(node: &Connection, name: &str, yes: bool, output: Output) -> Result<u8, Failure> {
    if !yes {
        if !tenants(node).await?.0.iter().any(|tenant| tenant.name == name) {
            let why = format!("the cluster has no tenant `{name}`: `ringhold cluster tenant` lists them");
            return Err(Failure::new(exit::FAILED, why));
        }
        output.confirm(&effect_of_removing(name), "Remove it?")?;
    }
    change(node, Request::RemoveTenant { name: name.into() }).await?;
    output.result(json!({"removed": name}), || format!("removed tenant `{name}`\n"));
    Ok(exit::OK)
}

pub fn effect_of_adding(name: &str, is_first: bool) -> String {
    let first = if is_first { ", and clients of tenants that are not added are refused" } else { "" };
    format!(
        "the cluster has no tenant `{name}`. Once it is added, its clients have actors of their own and reach no others{first}"
    )
}

pub fn effect_of_removing(name: &str) -> String {
    format!(
        "once tenant `{name}` is removed, its clients are refused and its dead letters are dropped. It still counts towards the {} \
         tenants that a cluster can have",
        TENANTS_MAX - 1
    )
}

async fn tenants(node: &Connection) -> Result<(Vec<Tenant>, Vec<u32>), Failure> {
    match node.cluster(Request::Tenants).await? {
        Response::Tenants { tenants, silent } => Ok((tenants, silent)),
        _ => Err(another_answer()),
    }
}

impl Options {
    /// Returns the quota with what the command line names.
    fn changed(&self, quota: Quota) -> Quota {
        let or = |new: Option<Limit>, old| new.map_or(old, |Limit(new)| new);
        Quota {
            actors: or(self.actors, quota.actors),
            memory_bytes: or(self.memory, quota.memory_bytes),
            messages_per_s: or(self.messages, quota.messages_per_s),
        }
    }
}

fn text(tenants: &[Tenant], silent: &[u32]) -> String {
    if tenants.is_empty() {
        return "there are no tenants\n".into();
    }
    let mut table = Table::new(["TENANT", ">ACTORS", ">OF", ">MEMORY", ">OF", ">MESSAGES/S", ">OF"]);
    let of = |limit: Option<u64>, text: fn(u64) -> String| limit.map_or("any".into(), text);
    for Tenant { name, quota, uses } in tenants {
        table.row([
            name.clone(),
            number(uses.actors),
            of(quota.actors, number),
            bytes(uses.memory_bytes),
            of(quota.memory_bytes, bytes),
            number(uses.messages_per_s),
            of(quota.messages_per_s, number),
        ]);
    }
    let silent: Vec<String> = silent.iter().map(u32::to_string).collect();
    match silent.is_empty() {
        true => table.text(),
        false => format!("{}without what they use on nodes that did not answer: {}\n", table.text(), silent.join(", ")),
    }
}
