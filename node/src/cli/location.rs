//! Lets a command that reads or writes local files use an `s3://` URL in their place.

use std::path::PathBuf;

use tokio::runtime::Runtime;

use super::backup::progress;
use super::signals::Signals;
use super::{Globals, connect};
use crate::config::{Format, Location, Log};
use crate::exit::{self, Failure};
use crate::s3::{self, Layout, Staging, Upload};
use ringhold_node::runtime::logs;

/// Calls `write` with a local path, and stores the written files at the location.
pub fn write<T>(
    globals: &Globals,
    location: &Location,
    layout: Layout,
    write: impl FnOnce(PathBuf) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let url = match location {
        Location::Local(path) => return write(path.clone()),
        Location::S3(url) => url,
    };
    let runtime = runtime(globals)?;
    let upload = runtime.block_on(Upload::begin(url, layout))?;
    let written = write(upload.path())?;
    publish(&runtime, upload)?;
    Ok(written)
}

fn publish(runtime: &Runtime, upload: Upload) -> Result<(), Failure> {
    runtime.block_on(async {
        let mut signals = Signals::new()?;
        let interrupt = async {
            signals.next().await;
        };
        Ok(upload.publish(interrupt, &mut progress("uploaded")).await?)
    })
}

/// Calls `read` with a local path that has the contents of the location.
pub fn read(
    globals: &Globals,
    location: &Location,
    layout: Layout,
    read: impl FnOnce(PathBuf) -> Result<u8, Failure>,
) -> Result<u8, Failure> {
    let url = match location {
        Location::Local(path) => return read(path.clone()),
        Location::S3(url) => url,
    };
    let staging: Staging = runtime(globals)?.block_on(s3::download(url, layout, &mut progress("downloaded")))?;
    // The user knows the objects, and not their temporary copies.
    let (copy, url) = (staging.path().display().to_string(), url.to_string());
    read(staging.path())
        .map_err(|failure| Failure { message: failure.message.replace(&copy, url.trim_end_matches('/')), ..failure })
}

fn runtime(globals: &Globals) -> Result<Runtime, Failure> {
    logs::start(&Log { level: logs::level_of_client(globals.verbose), format: Format::Text });
    connect::runtime()
}

impl From<s3::Error> for Failure {
    fn from(error: s3::Error) -> Failure {
        use s3::Error::{Exists, NoKey, NotFound, Settings};
        let is_usage = matches!(error, Settings(_) | Exists(_) | NoKey(_) | NotFound { .. });
        Failure::new(if is_usage { exit::USAGE } else { exit::FAILED }, error.to_string())
    }
}
