//! `actor export`.

use ringhold_kernels::schema::Schema;
use serde_json::{Value, json};

use super::args::ExportArgs;
use super::scope::{IfLacking, Scope};
use super::{parse_filter, progress};
use crate::backup::OfCluster;
use crate::cli::Globals;
use crate::cli::connect::{self, Connection};
use crate::cli::exit::{self, Failure};
use crate::cli::output::{Output, counted};
use crate::client::Snapshot;
use crate::export::{Draft, Manifest, Origin};

pub fn export(globals: &Globals, args: &ExportArgs, output: Output) -> Result<u8, Failure> {
    let filter = args.only.filter.as_deref();
    if filter.is_some() && args.type_name.is_none() {
        return Err(Failure::usage(
            "--where is about the fields of one type: name it, as in `actor export TYPE --where …`",
        ));
    }
    if args.out.is_file() {
        return Err(Failure::usage(format!("{} is a file: name a folder that does not exist yet", args.out.display())));
    }
    connect::run(globals, async |node: &Connection| {
        let scope = Scope::of(node, args.tenant.as_deref()).await?;
        let (schemas, left_out): (Vec<&Schema>, Vec<&Schema>) = match &args.type_name {
            Some(name) => (vec![scope.schema(name)?], Vec::new()),
            None => scope.types.iter().map(|of| &of.schema).partition(|schema| !scope.is_foreign(schema)),
        };
        schemas.iter().try_for_each(|schema| parse_filter(filter, schema).map(drop))?;
        let draft = Draft::begin(&args.out)?;
        let read = async |snapshot: &Snapshot| write(draft, &scope, snapshot, &schemas, filter).await;
        let manifest =
            scope.read(IfLacking::Fail(""), read).await.map_err(|failure| failure.and("nothing was exported"))?;
        let types: Vec<Value> = manifest.types.iter().map(|of| json!({"type": of.name, "actors": of.actors})).collect();
        let actors: u64 = manifest.types.iter().map(|of| of.actors).sum();
        let value = json!({
            "folder": args.out.display().to_string(),
            "tenant": scope.tenant,
            "at_us": manifest.at_us,
            "actors": actors,
            "types": types,
            "left_out": left_out.iter().map(|schema| &schema.name).collect::<Vec<_>>(),
        });
        output.result(value, || {
            let (actors, place, folder) = (counted(actors, "actor"), scope.place(), args.out.display());
            let mut text = format!("{actors} of {place}, as of {} UTC, in {folder}\n", manifest.at);
            let held = manifest.types.iter().filter(|of| of.actors > 0 && args.type_name.is_none());
            text.extend(held.map(|of| format!("  {}\n", scope.counted(of.actors, &of.schema))));
            text.extend(
                left_out.iter().map(|schema| format!("left out: `{}`, which all tenants share\n", schema.name)),
            );
            text
        });
        Ok(exit::OK)
    })
}

async fn write(
    mut draft: Draft,
    scope: &Scope<'_>,
    snapshot: &Snapshot,
    schemas: &[&Schema],
    filter: Option<&str>,
) -> Result<Manifest, Failure> {
    let mut counts = Vec::new();
    for schema in schemas {
        counts.push(scope.table(snapshot, schema, filter).count().await?);
    }
    let (total, mut before, mut progress) = (counts.iter().sum(), 0, progress("actors exported"));
    for (schema, count) in schemas.iter().zip(counts) {
        let table = scope.table(snapshot, schema, filter);
        draft.add(schema, table, count, &mut |done| progress(total, before + done)).await?;
        before += count;
    }
    let welcome = scope.client.welcome();
    let origin = Origin {
        cluster: OfCluster { name: welcome.node.cluster.clone(), id: welcome.home.clone() },
        release: welcome.node.version.clone(),
        tenant: scope.tenant.clone(),
        filter: filter.map(String::from),
    };
    Ok(draft.finish(origin, snapshot.at_us())?)
}
