//! `actor import` of an export. `load` imports other files.

use std::path::Path;

use ringhold_actor::schema::lineage::retranslated;
use ringhold_actor::schema::{Schema, translated};
use ringhold_actor::suggest;
use serde_json::{Value, json};

use super::args::ImportArgs;
use super::export::EXPORT;
use super::scope::Scope;
use super::waiting::{confirm, edit, interruptible};
use super::{finished, progress};
use crate::cli::connect;
use crate::cli::output::{Output, counted, number, printable};
use crate::cli::{Globals, load, location};
use crate::client::{Edited, Existing, ImportOptions};
use crate::config::Location;
use crate::exit::{self, Failure};
use crate::export::rows::RowFile;
use crate::export::{Export, MANIFEST, Manifest};
use crate::load::options::FileArgs;
use ringhold_node::runtime::time::utc;

/// These releases [translated](translated) Python classes to other layouts.
const EARLY_RELEASES: [&str; 3] = ["0.1.", "0.2.", "0.3."];

pub fn import(globals: &Globals, args: &ImportArgs, output: Output) -> Result<u8, Failure> {
    let has_file_options = args.read != FileArgs::default();
    if let Location::Local(path) = &args.folder
        && (path == Path::new("-") || (!path.is_dir() && (has_file_options || path.exists())))
        && !path.ends_with(MANIFEST)
    {
        return load::import(globals, args, path, output);
    }
    if has_file_options {
        return Err(Failure::usage("--key and the other options for a file need a local file of CSV or JSON lines"));
    }
    location::read(globals, &args.folder, EXPORT, |folder| import_from(globals, args, &folder, output))
}

fn import_from(globals: &Globals, args: &ImportArgs, folder: &Path, output: Output) -> Result<u8, Failure> {
    let export = Export::open(folder)?;
    let manifest = &export.manifest;
    let names = || manifest.types.iter().map(|of| of.name.as_str());
    if let Some(name) = args.type_name.as_deref().filter(|name| !names().any(|has| has == *name)) {
        return Err(Failure::usage(format!("the export has no actor type `{name}`; {}", suggest::hint(name, names()))));
    }
    let mut files = export.verify(args.type_name.as_deref(), &mut progress("actors verified"))?;
    files.retain(|file| file.actors > 0);
    connect::run(globals, async |admin| {
        let mut scope = Scope::of(admin, args.tenant.as_deref()).await?;
        if args.tenant.is_none() {
            let (from, own) = (&manifest.origin.tenant, scope.tenant.clone());
            let hint = format!("the export belongs to tenant `{from}`: `--tenant {own}` imports it into your own");
            scope.enter(from).map_err(|failure| failure.and(&hint))?;
        }
        // An import for one tenant changes shared types only on request.
        let is_meant = |file: &RowFile| args.type_name.is_some() || !scope.is_foreign(&file.schema);
        let (mut files, left_out): (Vec<RowFile>, Vec<RowFile>) = files.into_iter().partition(is_meant);
        let left_out: Vec<String> = left_out.into_iter().map(|file| file.schema.name).collect();
        let notes = left_out.iter().map(|name| {
            format!("left out: `{name}`, which all tenants share here; `--tenant default --type {name}` imports it\n")
        });
        let notes: String = notes.collect();
        if EARLY_RELEASES.iter().any(|early| manifest.origin.release.starts_with(early)) {
            convert_translated(&scope, &mut files).await?;
        }
        check_rights(&scope, files.iter().map(|file| &file.schema)).await?;
        if !args.yes && !files.is_empty() {
            confirm(output, format!("{notes}{}", question(&scope, manifest, &files, args.replace)), "Import them?")
                .await?;
        }
        let existing = if args.replace { Existing::Replace } else { Existing::Keep };
        let edited = send(&scope, &files, existing, source("export", &args.folder)).await?;
        let types = files.iter().zip(&edited).map(|(file, edited)| {
            json!({"type": file.schema.name, "created": edited.created, "replaced": edited.replaced, "kept": edited.kept})
        });
        let Edited { created, replaced, kept, .. } = sum(&edited);
        let value = json!({
            "tenant": scope.tenant,
            "created": created,
            "replaced": replaced,
            "kept": kept,
            "types": types.collect::<Value>(),
            "left_out": left_out,
        });
        output.result(value, || {
            let mut text = format!("{} imported into {}\n", counted(created + replaced, "actor"), scope.place());
            text.extend(files.iter().zip(&edited).map(|(file, edited)| outcome(&file.schema, edited)));
            text + &notes
        });
        Ok(exit::OK)
    })
}

/// Converts the actors of Python classes that an early release has exported, unless the cluster knows their layouts from its deploys.
async fn convert_translated(scope: &Scope<'_>, files: &mut [RowFile]) -> Result<(), Failure> {
    let admin = scope.client.admin();
    if !admin.program_source(None).await.is_ok_and(|source| translated::is_later(&source.text)) {
        return Ok(());
    }
    for file in files {
        let now = scope.schema(&file.schema.name)?;
        if admin.schema(None, file.schema.layout_hash()).await.is_none()
            && let Some(version) = retranslated(&file.schema, now)
        {
            *file = file.converted(&version, now)?;
        }
    }
    Ok(())
}

fn question(scope: &Scope<'_>, manifest: &Manifest, files: &[RowFile], replaces: bool) -> String {
    let (origin, at) = (&manifest.origin, utc(manifest.at_us));
    let mut text = format!(
        "the export of tenant `{}` of cluster `{}` at {at} UTC has\n",
        origin.tenant,
        printable(&origin.cluster.name)
    );
    text.extend(files.iter().map(|file| format!("  {}\n", scope.counted(file.actors, &file.schema))));
    let existing = if replaces { "lose their present state" } else { "are kept as they are" };
    text + &format!("they would be imported into {}; actors that exist there {existing}", scope.exact_place())
}

pub fn outcome(schema: &Schema, edited: &Edited) -> String {
    let existing = match (edited.replaced, edited.kept) {
        (0, 0) => String::new(),
        (replaced, 0) => format!(", {} replaced", number(replaced)),
        (_, kept) => format!(", {} existed and kept their state (--replace replaces it)", number(kept)),
    };
    format!("  `{}`: {} created{existing}\n", schema.name, number(edited.created))
}

/// Has the node check the client's rights and the layout of each type, before any actor is sent.
pub async fn check_rights<'a>(scope: &Scope<'_>, schemas: impl IntoIterator<Item = &'a Schema>) -> Result<(), Failure> {
    let checked = interruptible(async {
        for schema in schemas {
            scope.check_changes(scope.schema(&schema.name)?)?;
            // An import without rows does just that.
            scope.client.import(schema, options(scope)).finish().await?;
        }
        Ok(())
    });
    checked.await.map_err(|failure| failure.and("nothing was changed"))
}

pub fn options(scope: &Scope<'_>) -> ImportOptions {
    ImportOptions { tenant: scope.other_tenant().map(String::from), limit: scope.limit, ..ImportOptions::default() }
}

/// Names a location for the audit log.
pub fn source(kind: &str, location: &Location) -> String {
    match location {
        Location::Local(folder) => format!("{kind} {}", folder.canonicalize().as_deref().unwrap_or(folder).display()),
        Location::S3(url) => format!("{kind} {url}"),
    }
}

/// Imports the files one after the other, and returns the result of each.
pub(super) async fn send(
    scope: &Scope<'_>,
    files: &[RowFile],
    existing: Existing,
    source: String,
) -> Result<Vec<Edited>, Failure> {
    let (total, mut before) = (files.iter().map(|file| file.actors).sum(), 0);
    let (mut edited, mut progress) = (Vec::new(), progress("actors sent"));
    for file in files {
        let options = ImportOptions { existing, source: source.clone(), ..options(scope) };
        let mut progress = |done| progress(total, before + done);
        let sent = edit(async { Ok(file.import(scope.client, options, &mut progress).await?) }).await;
        edited.push(
            sent.map_err(|failure| failure.and(&finished(files[..edited.len()].iter().map(|file| &file.schema))))?,
        );
        before += file.actors;
    }
    Ok(edited)
}

pub(super) fn sum(edited: &[Edited]) -> Edited {
    let sum = |of: fn(&Edited) -> u64| edited.iter().map(of).sum();
    Edited {
        created: sum(|e| e.created),
        replaced: sum(|e| e.replaced),
        kept: sum(|e| e.kept),
        deleted: sum(|e| e.deleted),
    }
}
