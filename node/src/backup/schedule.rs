//! Scheduled backups: the section `[backup]` of a node's configuration.
//!
//! Each node that has a destination polls whether the current interval has a backup. The one that wins the cluster's
//! [claim](Coordinator::claim) makes it, verifies it, stores it, and then applies the retention count. All of this runs on a
//! dedicated thread, so that a slow destination never delays the node.

use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;
use std::{io, thread};

use ringhold_wire::backoff::Backoff;
use ringhold_wire::wire::Failed;
use ringhold_wire::wire::admin::Request;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{error, info};

use super::retention::{self, Name};
use super::{CONTENTS, StagedDirectory, verify_files};
use crate::client;
use crate::client::admin::backup::fetch_into;
use crate::config::{Config, Location};
use crate::node::Node;
use crate::node::backups::Coordinator;
use crate::s3::{self, Layout, Upload};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the node may take for each request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a failure, unless the interval is shorter. Meanwhile other nodes try.
const BACKOFF: Backoff = Backoff { first: Duration::from_secs(5), longest: Duration::from_secs(900) };
/// How long a node that stops waits for an upload to be aborted.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// Makes scheduled backups until it is dropped. `ringhold node start` runs one; a program that embeds a node starts its own.
pub struct Schedule {
    stop: watch::Sender<bool>,
    /// Disconnected once the thread has ended.
    ended: mpsc::Receiver<()>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Backup(#[from] super::Error),
    #[error(transparent)]
    Fetch(#[from] client::admin::backup::Error),
    #[error(transparent)]
    S3(#[from] s3::Error),
    #[error("{0}")]
    Cluster(Failed),
    #[error("the node is stopping")]
    Stopped,
}

impl Schedule {
    /// Starts the schedule, if the configuration has a destination. Call it on the node's runtime.
    ///
    /// # Errors
    /// The schedule's thread cannot be started.
    pub fn start(node: &Node, config: &Config) -> io::Result<Option<Schedule>> {
        let Some(destination) = config.backup.destination.clone() else { return Ok(None) };
        let (interval, kept) = (config.backup.interval, config.backup.kept as usize);
        let ((stop, stopped), (end, ended)) = (watch::channel(false), mpsc::channel());
        let service = Service { node: Coordinator::new(node, interval), destination, interval, kept, stopped };
        thread::Builder::new().name("backups".into()).spawn(move || {
            match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime.block_on(service.run()),
                Err(why) => error!("cannot start scheduled backups: {why}"),
            }
            drop(end);
        })?;
        Ok(Some(Schedule { stop, ended }))
    }
}

impl Drop for Schedule {
    fn drop(&mut self) {
        self.stop.send_replace(true);
        let _ = self.ended.recv_timeout(STOP_TIMEOUT);
    }
}

struct Service {
    node: Coordinator,
    destination: Location,
    interval: Duration,
    kept: usize,
    stopped: watch::Receiver<bool>,
}

impl Service {
    async fn run(self) {
        let mut failures = 0;
        loop {
            let pause = match self.back_up_if_due().await {
                Ok(()) => {
                    failures = 0;
                    POLL_INTERVAL
                }
                Err(_) if *self.stopped.borrow() => return,
                Err(why) => {
                    let pause = BACKOFF.after(failures, 0.0).min(self.interval);
                    error!("the scheduled backup has failed, and is retried in {} s: {why}", pause.as_secs());
                    self.node.report_failure(format!("cannot make the scheduled backup: {why}"));
                    failures += 1;
                    pause
                }
            };
            tokio::select! {
                () = self.stop() => return,
                () = sleep(pause) => {}
            }
        }
    }

    async fn back_up_if_due(&self) -> Result<(), Error> {
        let claim = self.unless_stopped(async { self.node.claim().await.map_err(Error::Cluster) }).await?;
        let Some(claim) = claim else { return Ok(()) };
        let name = Name::new(claim.at_us, &claim.cluster);
        let stored = self.store(&name.to_string()).await;
        let release = self.node.release(claim, stored.is_ok());
        let released = self.unless_stopped(async { release.await.map_err(Error::Cluster) }).await;
        let location = stored?;
        info!("the scheduled backup is in {location}");
        released?;
        match self.unless_stopped(retention::apply(&self.destination, &name, self.kept)).await {
            Ok(()) | Err(Error::Stopped) => {}
            Err(why) => {
                error!("cannot delete old backups; this is retried after the next one: {why}");
                self.node.report_failure(format!("cannot delete old backups: {why}"));
            }
        }
        Ok(())
    }

    /// Makes a backup of this name, and returns its location.
    async fn store(&self, name: &str) -> Result<Location, Error> {
        match &self.destination {
            Location::Local(parent) => {
                let folder = parent.join(name);
                self.unless_stopped(self.fetch(&folder)).await?;
                Ok(Location::Local(folder))
            }
            Location::S3(parent) => {
                let url = parent.join(name);
                let staged = async {
                    let upload = Upload::begin(&url, Layout::Directory { manifest: CONTENTS }).await?;
                    self.fetch(&upload.path()).await.map(|()| upload)
                };
                self.unless_stopped(staged).await?.publish(self.stop(), &mut |_, _| ()).await?;
                Ok(Location::S3(url))
            }
        }
    }

    /// Fetches a backup and reads it back, because older ones are deleted on the strength of it.
    async fn fetch(&self, folder: &Path) -> Result<(), Error> {
        let ask = |request: Request, limit: Duration| async move {
            self.node.request(request, limit).await.map_err(client::Error::Failed)
        };
        let staged = StagedDirectory::new(folder)?;
        fetch_into(ask, env!("CARGO_PKG_VERSION"), REQUEST_TIMEOUT, staged.path(), |_, _| ()).await?;
        verify_files(staged.path(), None, &mut |_, _| ())?;
        Ok(staged.publish(CONTENTS)?)
    }

    async fn unless_stopped<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        tokio::select! {
            biased;
            () = self.stop() => Err(Error::Stopped),
            done = work => done,
        }
    }

    /// Resolves once the schedule is dropped.
    async fn stop(&self) {
        let _ = self.stopped.clone().wait_for(|is_stopped| *is_stopped).await;
    }
}
