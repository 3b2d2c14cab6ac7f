//! `cluster tenant`: the teams that share a cluster, and how much each may use.

use clap::Args;
use serde_json::json;

use crate::cli::Globals;
use crate::cli::connect;
use crate::cli::output::{Output, Table, bytes, number};
use crate::client::admin::Admin;
use crate::client::admin::report::{effect_of_adding, effect_of_removing};
use crate::client::admin::{Tenant, Tenants, check_tenant_name};
use crate::client::text::{Limit, count_limit, size_limit, with_limits};
use crate::exit::{self, Failure};

/// A tenant, and its quotas.
#[derive(Args)]
pub struct Options {
    /// The tenant to add, change or remove; without a name, all are listed
    name: Option<String>,

    /// The tenant's limit of actors: a number, or `none` for no limit
    #[arg(long, value_name = "COUNT", value_parser = count_limit, requires = "name")]
    actors: Option<Limit>,

    /// The limit of memory for the tenant's actors: 500MiB, 4GiB, or `none`
    #[arg(long, value_name = "SIZE", value_parser = size_limit, requires = "name")]
    memory: Option<Limit>,

    /// The limit of messages per second from the tenant's clients: a number, or `none`
    #[arg(long, value_name = "COUNT", value_parser = count_limit, requires = "name")]
    messages: Option<Limit>,

    /// Remove the tenant, which must have no actors: `ringhold actor delete --tenant NAME --all` deletes them
    #[arg(long, requires = "name", conflicts_with_all = ["actors", "memory", "messages"])]
    remove: bool,

    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub fn tenant(globals: &Globals, options: &Options, output: Output) -> Result<u8, Failure> {
    if let Some(name) = &options.name {
        check_tenant_name(name)?;
        if options.remove {
            return connect::run(globals, async |admin| remove(admin, name, options.yes, output).await);
        }
    }
    connect::run(globals, async |admin| {
        let Tenants { mut tenants, silent } = admin.tenants().await?;
        if let Some(name) = &options.name {
            let there = tenants.iter().find(|tenant| tenant.name == *name);
            if there.is_none() && !options.yes {
                output.confirm(&effect_of_adding(name), "Add it?")?;
            }
            let quota = with_limits(
                there.map(|tenant| tenant.quota).unwrap_or_default(),
                [options.actors, options.memory, options.messages],
            );
            if there.is_none_or(|tenant| tenant.quota != quota) {
                admin.set_tenant(name, quota).await?;
            }
            let mut changed = there.cloned().unwrap_or_else(|| Tenant { name: name.clone(), ..Tenant::default() });
            changed.quota = quota;
            tenants = vec![changed];
        }
        output.result(json!({"tenants": tenants, "silent": silent}), || text(&tenants, &silent));
        Ok(exit::OK)
    })
}

async fn remove(admin: &Admin, name: &str, yes: bool, output: Output) -> Result<u8, Failure> {
    if !yes {
        if !admin.tenants().await?.tenants.iter().any(|tenant| tenant.name == name) {
            let why = format!("the cluster has no tenant `{name}`: `ringhold cluster tenant` lists them");
            return Err(Failure::new(exit::FAILED, why));
        }
        output.confirm(&effect_of_removing(name), "Remove it?")?;
    }
    admin.remove_tenant(name).await?;
    output.result(json!({"removed": name}), || format!("removed tenant `{name}`\n"));
    Ok(exit::OK)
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
        false => format!("{}excluding their usage on nodes that did not answer: {}\n", table.text(), silent.join(", ")),
    }
}
