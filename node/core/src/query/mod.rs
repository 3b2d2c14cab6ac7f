//! Tables of actors and feeds of their changes, both read from checkpoints while the devices go on.
//!
//! | idea | file |
//! |---|---|
//! | how the leader takes a snapshot, and why it is of one moment | `snapshot.rs` |
//! | a node's part in that | `participant.rs` |
//! | what a node keeps for clients, and for how long | `sessions.rs` |
//! | which actors a query selects | `selector.rs` |
//! | reading the table of a device, and its changes, page by page | `reader.rs`, `rows.rs`, `changes.rs` |
//! | dropping chains and readers in a job | `garbage.rs` |

mod changes;
mod garbage;
mod participant;
mod reader;
mod rows;
mod selector;
mod sessions;
mod snapshot;

use std::sync::Arc;
use std::time::Duration;

use ringhold_cluster::jobs::Jobs;
use ringhold_cluster::state::{DeviceNumber, NodeNumber, State};
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::Failed;
use ringhold_wire::wire::table::{Device, Page, Query, Read, Request, Response};
use tokio::sync::{Mutex, oneshot};
use tokio::task::JoinSet;

use crate::membership::{TableRequest, TableResponse};
use crate::messaging::Router;
use crate::migration::Migrator;
use reader::{NoPage, Pages, Reader};
use rows::TableReader;
use selector::Selector;
use sessions::TableSessions;

/// The first version of what nodes agree on whose nodes all know tables.
const TABLES_SINCE: u16 = 3;
/// How long another node may take for a page: of a table, which then fails, and of changes, which are asked for again.
const PAGE_LIMIT: Duration = Duration::from_secs(20);
const CHANGES_LIMIT: Duration = Duration::from_secs(4);
const NO_CHECKPOINTS: &str = "it makes no checkpoints, and tables are read from them: set checkpoints.enabled";

/// Answers requests for tables. Clones share their state.
#[derive(Clone)]
pub struct Tables {
    router: Arc<Router>,
    migrator: Arc<Migrator>,
    jobs: Arc<dyn Jobs>,
    sessions: Arc<TableSessions>,
    /// The snapshots that this node takes part in, and the clients that wait for one that it leads.
    attempts: Arc<participant::Attempts>,
    waiters: Arc<snapshot::Waiters>,
}

impl Tables {
    pub fn new(router: Arc<Router>, migrator: Arc<Migrator>, jobs: Arc<dyn Jobs>) -> Tables {
        let sessions = Arc::new(TableSessions::default());
        migrator.run_with_node(sessions.clone().expire());
        migrator.run_with_node(sessions.garbage.clone().run(jobs.clone()));
        Tables { router, migrator, jobs, sessions, attempts: Arc::default(), waiters: Arc::default() }
    }

    /// Answers a client, whose tenant the server has written into the request.
    pub(super) async fn request(&self, request: Request) -> Result<Response, Failed> {
        let state = self.router.cluster.state();
        if state.version() < Some(TABLES_SINCE) {
            let why = "some nodes of the cluster run an earlier release, which has no tables: upgrade them first";
            return Err(Failed::text(why));
        }
        let (node, within) = match &request {
            Request::Snapshot { within_ms, tenant } => {
                let taken = self.snapshot(Duration::from_millis(*within_ms), *tenant).await;
                return taken
                    .map(Response::Snapshot)
                    .map_err(|why| Failed::text(format!("no snapshot was taken: {why}")));
            }
            Request::Keep { .. } | Request::Close { .. } | Request::KeepHistories => {
                self.tell_all(request);
                return Ok(Response::Done);
            }
            Request::Devices => {
                let devices =
                    state.shard_counts().into_iter().map(|(number, shards)| (described(&state, number), shards > 0));
                return Ok(Response::Devices(devices.collect()));
            }
            Request::Read { device, read: Read::Changes { .. }, .. } => (device.node, CHANGES_LIMIT),
            Request::Read { device: Device { node, .. }, .. } | Request::More { node, .. } => (*node, PAGE_LIMIT),
        };
        match self.ask(node, TableRequest::Client(Box::new(request)), within).await {
            Ok(TableResponse::Client(answer)) => answer,
            Ok(_) => Err(Failed::text(format!("unexpected response from node {node}"))),
            Err(why) => Ok(Response::Unavailable(why)),
        }
    }

    /// Asks a node, which may be this one.
    async fn ask(&self, node: NodeNumber, asked: TableRequest, within: Duration) -> Result<TableResponse, String> {
        match node == self.router.cluster.number() {
            true => Ok(self.answer(asked).await),
            false => self.router.cluster.ask_table(node, asked, within).await,
        }
    }

    /// Sends all nodes a request without waiting for them. What it does not reach ends by itself.
    fn tell_all(&self, request: Request) {
        let (tables, nodes) = (self.clone(), self.router.cluster.state());
        self.migrator.run_with_node(async move {
            let tell = |node: &NodeNumber| {
                let (tables, node, request) = (tables.clone(), *node, TableRequest::Client(Box::new(request.clone())));
                async move { drop(tables.ask(node, request, CHANGES_LIMIT).await) }
            };
            nodes.nodes.keys().map(tell).collect::<JoinSet<()>>().join_all().await;
        });
    }

    /// Answers a node, which may be this one.
    pub(crate) fn answer(&self, asked: TableRequest) -> BoxFuture<'_, TableResponse> {
        Box::pin(async move {
            match asked {
                TableRequest::Lead { within_ms, tenant } => {
                    TableResponse::Led(self.lead(Duration::from_millis(within_ms), tenant).await)
                }
                TableRequest::Step { id, step } => TableResponse::Reached(self.take_step(id, step).await),
                TableRequest::End { id, snapshots } => TableResponse::Refused(self.end_attempt(id, &snapshots)),
                TableRequest::Client(request) => TableResponse::Client(match self.answer_here(*request).await {
                    Ok(response) => Ok(response),
                    Err(NoPage::Unavailable(why)) => Ok(Response::Unavailable(why)),
                    Err(NoPage::Refused(why)) => Err(Failed::text(why)),
                }),
            }
        })
    }

    async fn answer_here(&self, request: Request) -> Result<Response, NoPage> {
        match request {
            Request::Keep { snapshot } => self.sessions.keep(snapshot),
            Request::KeepHistories => self.sessions.keep_histories(),
            Request::Close { snapshot } => self.sessions.close(snapshot),
            Request::Read { device, query, read, tenant } => {
                let (snapshot, pages) = self.open(&device, &query, read).await?;
                let id = self.random();
                let reader = Arc::new(Mutex::new(Reader::new(id, pages)));
                let page = self.read_page(reader.clone(), 0).await?;
                if page.more.is_some() {
                    self.sessions.add_reader(id, tenant, snapshot, reader).map_err(NoPage::Unavailable)?;
                }
                return Ok(Response::Page(page));
            }
            Request::More { reader, page, .. } => {
                let reader = self.sessions.reader(reader).map_err(NoPage::Unavailable)?;
                return self.read_page(reader, page).await.map(Response::Page);
            }
            Request::Snapshot { .. } | Request::Devices => return Err(NoPage::Refused("it is not forwarded".into())),
        }
        Ok(Response::Done)
    }

    /// Begins to read. Also returns the snapshot that is read, if it is one.
    async fn open(&self, device: &Device, query: &Query, read: Read) -> Result<(Option<u64>, Box<dyn Pages>), NoPage> {
        let selector = Selector::new(query, &self.router.registry, &device.node_name).map_err(NoPage::Refused)?;
        let pinned = |snapshot| self.sessions.pinned(snapshot, device.number).map_err(NoPage::Unavailable);
        Ok(match read {
            Read::Count { snapshot } => (Some(snapshot), Box::new(TableReader::counting(pinned(snapshot)?, selector))),
            Read::Rows { snapshot, order, limit } => {
                let reader = TableReader::new(pinned(snapshot)?, selector, order.as_deref(), limit);
                (Some(snapshot), Box::new(reader.map_err(NoPage::Refused)?))
            }
            Read::Changes { since, wanted, from_now, unmatched } => {
                let asked = changes::Asked { since, wanted, from_now, unmatched };
                (None, Box::new(self.open_changes(device, selector, asked).await?))
            }
        })
    }

    /// Reads a page. The job ends even if the client is gone, and the reader keeps its result.
    async fn read_page(&self, reader: Arc<Mutex<Reader>>, number: u64) -> Result<Page, NoPage> {
        let ((send, receive), mut reader) = (oneshot::channel(), reader.lock_owned().await);
        self.jobs.run(Box::new(move || drop(send.send(reader.page(number))))).await;
        receive.await.unwrap_or_else(|_| Err(NoPage::Unavailable("the node is stopping".into())))
    }

    fn random(&self) -> u64 {
        let mut id = [0; 8];
        self.router.network.random(&mut id);
        u64::from_le_bytes(id)
    }
}

/// Returns how clients know a device of this state.
fn described(state: &State, number: DeviceNumber) -> Device {
    let device = &state.devices[&number];
    let node_name = state.nodes.get(&device.node).map_or_else(|| device.node.to_string(), |node| node.name.clone());
    Device { number, name: device.about.name.clone(), node: device.node, node_name }
}
