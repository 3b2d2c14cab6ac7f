//! `actor export`.

use std::path::Path;

use ringhold_actor::schema::Schema;
use serde_json::{Value, json};

use super::args::ExportArgs;
use super::scope::{IfLacking, Scope};
use super::{parse_filter, progress};
use crate::backup::OfCluster;
use crate::cli::connect;
use crate::cli::output::{Output, counted};
use crate::cli::{Globals, location};
use crate::client::Snapshot;
use crate::exit::{self, Failure};
use crate::export::{Draft, MANIFEST, Manifest, Origin};
use crate::s3::Layout;

pub(super) const EXPORT: Layout = Layout::Directory { manifest: MANIFEST };

pub fn export(globals: &Globals, args: &ExportArgs, output: Output) -> Result<u8, Failure> {
    if args.only.filter.is_some() && args.type_name.is_none() {
        return Err(Failure::usage(
            "--where is about the fields of one type: name it, as in `actor export TYPE --where …`",
        ));
    }
    let (value, text) = location::write(globals, &args.out, EXPORT, |folder| export_to(globals, args, &folder))?;
    output.result(value, || text);
    Ok(exit::OK)
}

/// Writes the export to a local directory. Returns the result for programs and for people.
fn export_to(globals: &Globals, args: &ExportArgs, folder: &Path) -> Result<(Value, String), Failure> {
    if folder.is_file() {
        return Err(Failure::usage(format!("{} is a file: name an empty or a new directory", args.out)));
    }
    let filter = args.only.filter.as_deref();
    connect::run(globals, async |admin| {
        let scope = Scope::of(admin, args.tenant.as_deref()).await?;
        let (schemas, left_out): (Vec<&Schema>, Vec<&Schema>) = match &args.type_name {
            Some(name) => (vec![scope.schema(name)?], Vec::new()),
            None => scope.types.iter().map(|of| &of.schema).partition(|schema| !scope.is_foreign(schema)),
        };
        schemas.iter().try_for_each(|schema| parse_filter(filter, schema).map(drop))?;
        let draft = Draft::begin(folder)?;
        let read = async |snapshot: &Snapshot| write(draft, &scope, snapshot, &schemas, filter).await;
        let manifest =
            scope.read(IfLacking::Fail(""), read).await.map_err(|failure| failure.and("nothing was exported"))?;
        let types: Vec<Value> = manifest.types.iter().map(|of| json!({"type": of.name, "actors": of.actors})).collect();
        let actors: u64 = manifest.types.iter().map(|of| of.actors).sum();
        let value = json!({
            "folder": args.out.to_string(),
            "tenant": scope.tenant,
            "at_us": manifest.at_us,
            "actors": actors,
            "types": types,
            "left_out": left_out.iter().map(|schema| &schema.name).collect::<Vec<_>>(),
        });
        let (actors, place, out) = (counted(actors, "actor"), scope.place(), &args.out);
        let mut text = format!("{actors} of {place}, as of {} UTC, in {out}\n", manifest.at);
        let held = manifest.types.iter().filter(|of| of.actors > 0 && args.type_name.is_none());
        text.extend(held.map(|of| format!("  {}\n", scope.counted(of.actors, &of.schema))));
        text.extend(left_out.iter().map(|schema| format!("left out: `{}`, which all tenants share\n", schema.name)));
        Ok((value, text))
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
