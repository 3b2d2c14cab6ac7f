//! `cluster backup` and `cluster restore`.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringhold_wire::network::{Network, RealNetwork};
use serde_json::json;

use super::output::{Output, bytes, counted};
use super::types::Types;
use super::{Globals, config, connect, location};
use crate::backup::{self, Error};
use crate::client;
use crate::config::{Config, Format, Location, Log};
use crate::exit::{self, Failure};
use crate::progress::{Progress, Unit};
use crate::s3::Layout;
use ringhold_node::admin::audit::{Audit, By, Change};
use ringhold_node::runtime::logs;
use ringhold_node::runtime::time::utc;

pub(super) const BACKUP: Layout = Layout::Directory { manifest: backup::CONTENTS };

/// Commands that finish sooner show no progress.
const QUIET: Duration = Duration::from_secs(1);

/// Shows how many bytes are done of a total that is not known.
pub(super) fn progress_of(what: &'static str) -> impl FnMut(u64) {
    let mut progress = Progress::new(0, Unit { text: bytes, what }, QUIET);
    move |done| progress.at(done)
}

/// Shows how many bytes are done, once the total is known.
pub(super) fn progress(what: &'static str) -> impl FnMut(u64, u64) {
    progress_in(Unit { text: bytes, what })
}

/// Shows how much is done, once the total is known.
pub(super) fn progress_in(unit: Unit) -> impl FnMut(u64, u64) {
    let mut progress = None;
    move |total, done| {
        progress.get_or_insert_with(|| Progress::new(total, unit, QUIET)).at(done);
    }
}

/// Backs up the running cluster.
pub fn backup(globals: &Globals, to: &Location, output: Output) -> Result<u8, Failure> {
    let began = Instant::now();
    let contents = location::write(globals, to, BACKUP, |folder| {
        connect::run(globals, async |admin| Ok(admin.backup(&folder, progress("fetched")).await?))
    })?;
    let value = json!({
        "folder": to.to_string(),
        "bytes": contents.bytes(),
        "took_ms": began.elapsed().as_millis() as u64,
        "backup": contents,
    });
    output.result(value, || contents.summary(to) + "\n");
    Ok(exit::OK)
}

/// Restores a backup into a data directory.
pub fn restore(globals: &Globals, from: &Location, types: Types, output: Output) -> Result<u8, Failure> {
    logs::start(&Log { level: logs::level_of_client(globals.verbose), format: Format::Text });
    let config = Config::load(globals.config.as_deref(), &config::overrides(globals))?;
    location::read(globals, from, BACKUP, |folder| restore_copy(&config, from, &folder, types, output))
}

/// Restores the backup at `from`, whose files are in `folder`.
fn restore_copy(config: &Config, from: &Location, folder: &Path, types: Types, output: Output) -> Result<u8, Failure> {
    let registry = types.or_program_of(&backup::read_state(folder)?.1)?;
    let verified = backup::verify(folder, &registry, &mut progress("read"))?;
    let restored = verified.restore(config, &RealNetwork, &mut progress("written"))?;
    let audit = Arc::new(Audit::open(&restored.data_dir));
    let what = json!({"Restore": {"backup": from.to_string()}});
    Change::begin(Some(audit), RealNetwork.wall_us(), &By::Here, what).end(Ok(()));
    let (contents, data_dir) = (&verified.contents, restored.data_dir.display().to_string());
    let value = json!({
        "data_dir": data_dir,
        "cluster": {"name": restored.name, "id": restored.cluster},
        "backup": contents,
    });
    output.result(value, || {
        format!(
            "cluster `{}` ({}) in {data_dir} starts from the backup of cluster `{}` ({}) at {} UTC: {}\n\
             `ringhold node start` with this directory runs its first node, which has all of them; `ringhold cluster token` \
             then makes tokens for other nodes to join. They receive shards automatically, or with `rebalance=manual` through \
             `ringhold cluster rebalance`\n",
            restored.name,
            restored.cluster,
            contents.cluster.name,
            contents.cluster.id,
            utc(contents.at_us),
            counted(contents.devices.len() as u64, "device"),
        )
    });
    Ok(exit::OK)
}

impl From<client::admin::backup::Error> for Failure {
    fn from(error: client::admin::backup::Error) -> Failure {
        match error {
            client::admin::backup::Error::Client(error) => error.into(),
            error => Failure::coded(error.code(), error.to_string()),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let code = match error {
            Error::Client(error) => return error.into(),
            Error::NotEmpty(_) | Error::NoBackup(_) | Error::Joins | Error::NoCheckpoints => exit::USAGE,
            Error::Types { .. } => exit::REFUSED,
            _ => exit::FAILED,
        };
        Failure::new(code, error.to_string())
    }
}
