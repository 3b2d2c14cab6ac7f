//! `actor delete`, of one actor or of many.

use ringhold_actor::schema::Schema;
use serde_json::{Value, json};

use super::args::DeleteArgs;
use super::scope::{IfLacking, Scope};
use super::waiting::{confirm, edit};
use super::{finished, parse_filter};
use crate::cli::connect;
use crate::cli::output::{Output, counted, printable};
use crate::cli::{ActorArgs, Globals, StopArgs, actor};
use crate::client::Snapshot;
use crate::client::admin::Admin;
use crate::exit::{self, Failure};

/// Types, each with a number of actors.
type Counts<'a> = Vec<(&'a Schema, u64)>;

pub fn delete(globals: &Globals, args: DeleteArgs, output: Output) -> Result<u8, Failure> {
    match args {
        DeleteArgs { type_name: Some(type_name), key: Some(key), of, yes, .. } => {
            actor::stop(globals, &StopArgs { actor: ActorArgs { type_name, key }, of, yes }, true, output)
        }
        DeleteArgs { type_name: None, all: false, .. } => {
            Err(Failure::usage("--where is about the fields of one type: name it, as in `actor delete TYPE --where …`"))
        }
        DeleteArgs { type_name: None, of, .. } if of.tenant.is_none() => Err(Failure::usage(
            "--all needs a type or a tenant: `actor delete TYPE --all`, or `actor delete --tenant NAME --all`",
        )),
        args => connect::run(globals, async |admin| many(admin, &args, output).await),
    }
}

async fn many(admin: &Admin, args: &DeleteArgs, output: Output) -> Result<u8, Failure> {
    let scope = Scope::of(admin, args.of.tenant.as_deref()).await?;
    let filter = args.only.filter.as_deref();
    let schemas: Vec<&Schema> = match &args.type_name {
        Some(name) => vec![scope.schema(name)?],
        None => scope.types.iter().map(|of| &of.schema).filter(|schema| !scope.is_shared(schema)).collect(),
    };
    for schema in &schemas {
        scope.check_changes(schema)?;
        parse_filter(filter, schema)?;
    }
    let count = async |snapshot: &Snapshot| {
        let mut counts = Counts::new();
        for schema in &schemas {
            counts.push((schema, scope.table(snapshot, schema, filter).count().await?));
        }
        counts.retain(|(_, count)| *count > 0);
        Ok(counts)
    };
    let counts = scope.read(IfLacking::Fail(""), count).await.map_err(|failure| failure.and("nothing was deleted"))?;
    if !args.yes && !counts.is_empty() {
        let matching = filter.map(|filter| format!(", where {}", printable(filter))).unwrap_or_default();
        let what = format!("{} would be deleted in {}{matching}", listed(&scope, &counts), scope.exact_place());
        confirm(output, what, "Delete them?").await?;
    }
    let mut deleted = Counts::new();
    for (schema, _) in counts {
        let edited =
            edit(async { Ok(scope.client.delete_where(schema, filter, scope.other_tenant(), scope.limit).await?) });
        let edited =
            edited.await.map_err(|failure| failure.and(&finished(deleted.iter().map(|(schema, _)| *schema))))?;
        deleted.push((schema, edited.deleted));
    }
    let value = json!({
        "tenant": scope.tenant,
        "deleted": deleted.iter().map(|(_, count)| count).sum::<u64>(),
        "types": deleted.iter().map(|(schema, count)| json!({"type": schema.name, "deleted": count})).collect::<Value>(),
    });
    output.result(value, || format!("{} deleted in {}\n", listed(&scope, &deleted), scope.place()));
    Ok(exit::OK)
}

fn listed(scope: &Scope<'_>, counts: &Counts<'_>) -> String {
    let each: Vec<String> = counts.iter().map(|(schema, count)| scope.counted(*count, schema)).collect();
    if each.is_empty() { counted(0, "actor") } else { each.join(", ") }
}
