//! `cluster restore --type`: brings one type back from a backup into the cluster that runs.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::{Path, PathBuf};

use ringhold_actor::registry::Registry;
use ringhold_actor::schema::packed::Packing;
use ringhold_actor::schema::packed::payload;
use ringhold_actor::schema::{Schema, Type};
use ringhold_actor::suggest;
use ringhold_storage::scratch::Scratch;
use ringhold_table::{Filter, Row};
use ringhold_wire::labelled;
use ringhold_wire::tls::DEFAULT_TENANT;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::ahead::{self, Ahead};
use super::args::RestoreArgs;
use super::import::{check_rights, send, source, sum};
use super::parse_filter;
use super::scope::Scope;
use super::waiting::{confirm, interruptible, on_thread};
use crate::backup::{self, BackedUp, Item, Verified};
use crate::cli::backup::{BACKUP, progress};
use crate::cli::connect;
use crate::cli::output::{Output, counted, number, printable};
use crate::cli::{Globals, location};
use crate::client::{Client, Edited, Existing};
use crate::config::Location;
use crate::exit::{self, Failure};
use crate::export::rows::{RowFile, RowWriter, Timers};
use ringhold_node::device::producers::Producers;
use ringhold_node::runtime::time::utc;

pub fn restore(
    globals: &Globals,
    from: &Location,
    name: &str,
    args: &RestoreArgs,
    registry: &Registry,
    output: Output,
) -> Result<u8, Failure> {
    location::read(globals, from, BACKUP, |folder| restore_copy(globals, from, &folder, name, args, registry, output))
}

/// Restores a type from the backup at `location`, whose files are in `folder`.
fn restore_copy(
    globals: &Globals,
    location: &Location,
    folder: &Path,
    name: &str,
    args: &RestoreArgs,
    registry: &Registry,
    output: Output,
) -> Result<u8, Failure> {
    let verified = backup::verify_files(folder, None, &mut progress("read"))?;
    let contents = verified.contents.clone();
    if verified.layouts(name).is_empty() {
        let hint = suggest::hint(name, contents.types.iter().map(|of| of.name.as_str()));
        return Err(Failure::usage(format!("the backup has no actor type `{name}`; {}", printable(&hint))));
    }
    connect::run(globals, async |admin| {
        let scope = Scope::of(admin, args.tenant.as_deref()).await?;
        let schema = scope.schema(name)?;
        scope.check_changes(schema)?;
        let tenant = if scope.is_shared(schema) { DEFAULT_TENANT } else { &scope.tenant };
        let sender = verified.tenants().get(&scope.tenant).copied();
        let mut known = built_schemas(registry, name);
        known.push(schema.clone());
        known.extend(verified.schemas(name));
        // A backup of an earlier release has no schemas.
        for layout_hash in verified.layouts(name) {
            if known.iter().all(|known| known.layout_hash() != layout_hash) {
                known.extend(admin.schema(None, layout_hash).await);
            }
        }
        let (files, others, producers) = extract(verified, schema, tenant, args, known).await?;
        check_rights(&scope, files.iter().map(|file| &file.schema)).await?;
        // Producers belong to the tenant for which a client acts.
        let mut options = connect::options(globals)?;
        connect::as_sender(&mut options, scope.other_tenant());
        let of_tenant = Client::connect(options).await?;
        let backed_up = sender.map_or(Vec::new(), |tenant| producers.stored(tenant));
        let find_ahead = async || {
            if files.is_empty() { Ok(Vec::new()) } else { ahead::find(&of_tenant, &backed_up, schema.type_id()).await }
        };
        let stop_loads = async || {
            let ahead = find_ahead().await?;
            ahead::stop_loads(&of_tenant, &ahead).await.map(|()| ahead)
        };

        let actors = scope.counted(files.iter().map(|file| file.actors).sum(), schema);
        let from =
            format!("the backup of cluster `{}` at {} UTC", printable(&contents.cluster.name), utc(contents.at_us));
        if !args.yes && !files.is_empty() {
            let notes = notes(name, args, &others, &interruptible(find_ahead()).await?);
            let place = scope.exact_place();
            let what = format!(
                "{actors} in {place} would lose their present state, and get their state from \
                                {from}\n{notes}"
            );
            confirm(output, what.trim_end().into(), "Restore them?").await?;
        }
        interruptible(stop_loads()).await.map_err(|failure| failure.and("no actor was changed"))?;
        let Edited { created, replaced, .. } =
            sum(&send(&scope, &files, Existing::Replace, source("backup", location)).await?);
        // Further loads may have begun in the meantime.
        let unchecked = "the actors are restored, but the producers could not be checked: run the command again";
        let ahead = interruptible(stop_loads()).await.map_err(|failure| failure.and(unchecked))?;
        // Closing spares the nodes a timeout.
        let _ = timeout(connect::CLOSE_TIMEOUT, of_tenant.close()).await;
        let notes = notes(name, args, &others, &ahead);
        let value = json!({
            "type": name,
            "tenant": scope.tenant,
            "at_us": contents.at_us,
            "created": created,
            "replaced": replaced,
            "other_tenants": others,
            "producers_ahead": ahead.iter().map(Ahead::to_json).collect::<Value>(),
        });
        output.result(value, || {
            let (place, created, replaced) = (scope.place(), number(created), number(replaced));
            format!("{actors} restored in {place} from {from}: {created} created, {replaced} replaced\n{notes}")
        });
        Ok(exit::OK)
    })
}

/// Describes the actors of the type that are not restored, and the producers whose messages are undone.
fn notes(name: &str, args: &RestoreArgs, others: &OtherTenants, ahead: &[Ahead]) -> String {
    let mut text = match &args.filter {
        Some(_) => "all other actors stay as they are\n".into(),
        None => {
            let tenant = args.tenant.as_ref().map(|tenant| format!(" --tenant {tenant}")).unwrap_or_default();
            format!(
                "actors that were created since the backup stay: to be rid of them, run `ringhold actor delete {name} --all{tenant}` \
                 and then restore\n"
            )
        }
    };
    text.push_str(match args.drop_timers {
        true => "the restored actors have no timers\n",
        false => "the restored actors have the timers of the backup\n",
    });
    for (tenant, actors) in others {
        text.push_str(&format!(
            "the backup also has {} of tenant `{tenant}`: --tenant restores them\n",
            counted(*actors, "actor")
        ));
    }
    text.extend(ahead.iter().map(Ahead::note));
    text
}

fn built_schemas(registry: &Registry, name: &str) -> Vec<Schema> {
    let Some(built) = registry.by_name(name) else { return Vec::new() };
    built.formers.iter().map(|former| &former.schema).chain([&built.schema]).cloned().collect()
}

/// How many actors of the type each other tenant has in the backup.
type OtherTenants = BTreeMap<String, u64>;

/// Copies a tenant's actors that match to temporary files, one for each layout that they have. Also reads the backup's
/// producers.
async fn extract(
    backup: Verified,
    now: &Schema,
    tenant: &str,
    args: &RestoreArgs,
    known: Vec<Schema>,
) -> Result<(Vec<RowFile>, OtherTenants, Producers), Failure> {
    let tenants = backup.tenants();
    if !tenants.contains_key(tenant) {
        let hint = suggest::hint(tenant, tenants.keys().map(String::as_str));
        return Err(Failure::usage(format!("the backup has no tenant `{tenant}`; {hint}")));
    }
    // The directory is deleted by this task, even if the thread is still running.
    let scratch = Scratch::new(0, None);
    let scratch = scratch.map_err(|why| Failure::new(exit::FAILED, format!("cannot unpack the backup: {why}")))?;
    let mut spools = Spools {
        name: now.name.clone(),
        known,
        filter: args.filter.clone(),
        drops_timers: args.drop_timers,
        folder: scratch.path().into(),
        by_layout: BTreeMap::new(),
    };
    // Before the long work, so that a wrong filter is refused at once.
    backup.layouts(&now.name).into_iter().try_for_each(|layout_hash| spools.of(layout_hash).map(drop))?;
    let tenant = tenant.to_owned();
    interruptible(on_thread(move || {
        let (name, folder, mut others) = (spools.name.clone(), spools.folder.clone(), OtherTenants::new());
        let producers =
            backup.visit(&name, &folder, &mut progress("unpacked"), &mut |actor| match actor.tenant == tenant {
                true => spools.push(&actor),
                false => {
                    if let Item::Actor { .. } = actor.item {
                        *others.entry(actor.tenant.into()).or_default() += 1;
                    }
                    Ok(())
                }
            })?;
        Ok((spools.end()?, others, producers))
    }))
    .await
    .map_err(|failure| failure.and("nothing was changed"))
}

fn no_scratch(error: &std::io::Error) -> Failure {
    Failure::new(exit::FAILED, format!("cannot unpack the backup: {error}. Set TMPDIR to use another directory"))
}

/// The actors that are to be restored, by layout.
struct Spools {
    name: String,
    /// The layouts of the type that the node, this binary or the backup describes.
    known: Vec<Schema>,
    filter: Option<String>,
    drops_timers: bool,
    folder: PathBuf,
    by_layout: BTreeMap<u64, Spool>,
}

struct Spool {
    state: Type,
    packing: Packing,
    /// The plain form of the last state, if that was packed.
    plain: Vec<u8>,
    filter: Option<Filter>,
    writer: RowWriter,
    message: Type,
    timers: Timers,
}

impl Spools {
    fn of(&mut self, layout_hash: u64) -> Result<&mut Spool, Failure> {
        let vacant = match self.by_layout.entry(layout_hash) {
            Entry::Occupied(spool) => return Ok(spool.into_mut()),
            Entry::Vacant(vacant) => vacant,
        };
        let schema = self.known.iter().find(|known| known.layout_hash() == layout_hash).ok_or_else(|| {
            let what =
                format!("the backup has `{}` in the layout {layout_hash:016x}, which is not the cluster's", self.name);
            Failure::new(
                exit::REFUSED,
                format!(
                    "{what}: use a binary or a source file (`--actors`) that has it as a former version of the type"
                ),
            )
        })?;
        let filter = parse_filter(self.filter.as_deref(), schema)?;
        let file = tempfile::tempfile_in(&self.folder).map_err(|error| no_scratch(&error))?;
        let writer = RowWriter::new(file, self.folder.clone(), schema.clone());
        Ok(vacant.insert(Spool {
            state: schema.state.clone(),
            packing: Packing::of(&schema.state),
            plain: Vec::new(),
            filter,
            writer,
            message: schema.message.clone(),
            timers: Timers::default(),
        }))
    }

    fn push(&mut self, BackedUp { layout_hash, item, .. }: &BackedUp<'_>) -> Result<(), Failure> {
        let drops_timers = self.drops_timers;
        let spool = self.of(*layout_hash)?;
        let (row, stored) = match *item {
            Item::Actor { key, handled, faults, state } => (Row { key, handled, faults, state: &[] }, state),
            Item::Timer { .. } if drops_timers => return Ok(()),
            Item::Timer { due_us, header, payload } => {
                if labelled::split(payload).is_some() {
                    let what = format!(
                        "actor {} in the backup has a timer of another version of its type: add --drop-timers to restore no timers",
                        header.to().key
                    );
                    return Err(Failure::new(exit::FAILED, what));
                }
                // A forwarded ask loses its asker.
                if let Some(asker) = payload::trailer(payload, spool.message.size()) {
                    let message = payload::pack(&spool.message, &payload[..payload.len() - asker.len()]);
                    spool.timers.push(header.to().key, due_us, header.hlc, &message);
                }
                return Ok(());
            }
        };
        let Some(state) =
            spool.packing.plain(stored, &mut spool.plain).ok().filter(|state| spool.state.is_valid(state))
        else {
            let what = format!("actor {} in the backup has no state of its type: take another backup", row.key);
            return Err(Failure::new(exit::FAILED, what));
        };
        let row = &Row { state, ..row };
        if spool.filter.as_ref().is_none_or(|filter| filter.matches(row)) {
            spool.writer.push(row)?;
        }
        Ok(())
    }

    fn end(self) -> Result<Vec<RowFile>, Failure> {
        let ended = self.by_layout.into_values().map(|Spool { writer, timers, .. }| {
            writer.end().map(|(mut file, _)| {
                file.timers = Some(timers).filter(|timers| !timers.is_empty());
                file
            })
        });
        Ok(ended.collect::<Result<Vec<_>, _>>()?.into_iter().filter(|file| file.actors > 0).collect())
    }
}
