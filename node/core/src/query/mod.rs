//! Tables of actors and feeds of their changes. Both are read from checkpoints while the devices keep running.
//!
//! [`crate::snapshot`] pins the checkpoints of a table.
//!
//! | idea | file |
//! |---|---|
//! | the readers and histories that a node keeps for clients | `sessions.rs` |
//! | which actors a query selects | `selector.rs` |
//! | reading the table of a device, and its changes, page by page | `reader.rs`, `rows.rs`, `changes.rs` |
//! | the text of deleted keys | `names.rs` |

mod changes;
mod names;
mod reader;
mod rows;
mod selector;
mod sessions;

use std::sync::Arc;
use std::time::Duration;

use ringhold_cluster::jobs::Jobs;
use ringhold_cluster::state::NodeNumber;
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::table::{Device, Page, Query, Read, Request, Response};
use ringhold_wire::wire::{Code, Failed};
use tokio::sync::{Mutex, oneshot};
use tokio::task::JoinSet;

use crate::membership::{TableRequest, TableResponse};
use crate::messaging::Router;
use crate::migration::Migrator;
use crate::snapshot::{Snapshots, described};
use reader::{NoPage, Pages, Reader};
use rows::TableReader;
use selector::Selector;
use sessions::TableSessions;

/// How long another node may take for a page of a table, which then fails, and for a page of changes, which is requested again.
const PAGE_TIMEOUT: Duration = Duration::from_secs(20);
const CHANGES_TIMEOUT: Duration = Duration::from_secs(4);

/// Answers requests for tables. Clones share their state.
#[derive(Clone)]
pub struct Tables {
    router: Arc<Router>,
    migrator: Arc<Migrator>,
    jobs: Arc<dyn Jobs>,
    sessions: Arc<TableSessions>,
    snapshots: Snapshots,
}

impl Tables {
    pub fn new(router: Arc<Router>, migrator: Arc<Migrator>, jobs: Arc<dyn Jobs>, snapshots: Snapshots) -> Tables {
        let sessions = Arc::new(TableSessions::new(snapshots.pins.clone()));
        migrator.run_with_node(sessions.clone().expire());
        Tables { router, migrator, jobs, sessions, snapshots }
    }

    /// Answers a client, whose tenant the server has written into the request.
    pub(crate) async fn request(&self, request: Request) -> Result<Response, Failed> {
        let state = self.router.cluster.state();
        let (node, within) = match &request {
            Request::Snapshot { within_ms, tenant } => {
                return self
                    .snapshots
                    .for_tables(Duration::from_millis(*within_ms), *tenant)
                    .await
                    .map(Response::Snapshot);
            }
            Request::Keep { .. } | Request::Close { .. } | Request::KeepHistories => {
                self.tell_all(request);
                return Ok(Response::Done);
            }
            // The server and the node's admin answer these.
            Request::BroadcastFailures { .. } | Request::Events(_) => {
                return Err(Failed::new(Code::InvalidRequest, "only clients may send this request"));
            }
            Request::Devices => {
                let devices =
                    state.shard_counts().into_iter().map(|(number, shards)| (described(&state, number), shards > 0));
                return Ok(Response::Devices(devices.collect()));
            }
            Request::Read { device, read: Read::Changes { .. }, .. } => (device.node, CHANGES_TIMEOUT),
            Request::Read { device: Device { node, .. }, .. } | Request::More { node, .. } => (*node, PAGE_TIMEOUT),
        };
        match self.ask(node, TableRequest::Client(Box::new(request)), within).await {
            Ok(TableResponse::Client(answer)) => answer,
            Ok(_) => Err(Failed::new(Code::Internal, format!("unexpected response from node {node}"))),
            Err(failed) => Ok(Response::Unavailable(failed.text)),
        }
    }

    /// Asks a node, which may be this one.
    async fn ask(&self, node: NodeNumber, asked: TableRequest, within: Duration) -> Result<TableResponse, Failed> {
        if node == self.router.cluster.number() {
            return Ok(self.answer(asked).await);
        }
        self.router.cluster.ask_table(node, asked, within).await
    }

    /// Sends all nodes a request without waiting for them. Sessions expire on the nodes that it does not reach.
    fn tell_all(&self, request: Request) {
        let (tables, nodes) = (self.clone(), self.router.cluster.state());
        self.migrator.run_with_node(async move {
            let tell = |node: &NodeNumber| {
                let (tables, node, request) = (tables.clone(), *node, TableRequest::Client(Box::new(request.clone())));
                async move { drop(tables.ask(node, request, CHANGES_TIMEOUT).await) }
            };
            nodes.nodes.keys().map(tell).collect::<JoinSet<()>>().join_all().await;
        });
    }

    /// Answers a node, which may be this one.
    pub(crate) fn answer(&self, asked: TableRequest) -> BoxFuture<'_, TableResponse> {
        Box::pin(async move {
            match asked {
                TableRequest::Lead { within_ms, tenant } => {
                    TableResponse::Led(self.snapshots.lead(Duration::from_millis(within_ms), tenant).await)
                }
                TableRequest::Client(request) => TableResponse::Client(match self.answer_here(*request).await {
                    Ok(response) => Ok(response),
                    Err(NoPage::Unavailable(why)) => Ok(Response::Unavailable(why)),
                    Err(NoPage::Refused(failed)) => Err(failed),
                }),
            }
        })
    }

    async fn answer_here(&self, request: Request) -> Result<Response, NoPage> {
        match request {
            Request::Keep { snapshot } => self.snapshots.pins.keep(snapshot),
            Request::KeepHistories => self.sessions.keep_histories(),
            Request::Close { snapshot } => self.sessions.close(snapshot),
            Request::Read { device, query, read, tenant } => {
                let (snapshot, pages) = self.open(&device, &query, read).await?;
                let id = self.snapshots.random_id();
                let reader = Arc::new(Mutex::new(Reader::new(id, pages)));
                let page = self.read_page(reader.clone(), 0).await?;
                if page.more.is_some() {
                    self.sessions.add_reader(id, tenant, snapshot, reader)?;
                }
                return Ok(Response::Page(page));
            }
            Request::More { reader, page, .. } => {
                let reader = self.sessions.reader(reader)?;
                return self.read_page(reader, page).await.map(Response::Page);
            }
            Request::Snapshot { .. } | Request::Devices | Request::Events(_) | Request::BroadcastFailures { .. } => {
                return Err(NoPage::refused(Code::InvalidRequest, "only the client's own node answers this request"));
            }
        }
        Ok(Response::Done)
    }

    /// Opens a source of pages. Also returns the snapshot that it reads, if any.
    async fn open(&self, device: &Device, query: &Query, read: Read) -> Result<(Option<u64>, Box<dyn Pages>), NoPage> {
        let selector = Selector::new(query, &self.router.registry, &device.node_name)?;
        let pinned = |snapshot| self.sessions.pinned(snapshot, device.number);
        Ok(match read {
            Read::Count { snapshot } => (Some(snapshot), Box::new(TableReader::counting(pinned(snapshot)?, selector))),
            Read::Rows { snapshot, order, limit } => {
                let reader = TableReader::new(pinned(snapshot)?, selector, order.as_deref(), limit);
                (Some(snapshot), Box::new(reader?))
            }
            Read::Changes { since, wanted, from_now, unmatched } => {
                let asked = changes::Asked { since, wanted, from_now, unmatched };
                (None, Box::new(self.open_changes(device, selector, asked).await?))
            }
        })
    }

    /// Reads a page. The job completes even if the client is gone, and the reader keeps its result.
    async fn read_page(&self, reader: Arc<Mutex<Reader>>, number: u64) -> Result<Page, NoPage> {
        let ((send, receive), mut reader) = (oneshot::channel(), reader.lock_owned().await);
        self.jobs.run(Box::new(move || drop(send.send(reader.page(number))))).await;
        receive.await.unwrap_or_else(|_| Err(NoPage::Unavailable("the node is stopping".into())))
    }
}
