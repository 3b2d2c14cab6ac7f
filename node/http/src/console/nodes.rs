//! A connection to each node, for as long as a page is open.
//!
//! A client needs seconds to notice that its node was killed, and a node that relays a request waits for the dead one too. So the
//! console asks each node itself, and stops waiting for those that are late. Its connections are those of an administrator, which a
//! node accepts even while it sheds load.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringhold_cluster::state::NodeNumber;
use ringhold_wire::tls::{Identity, Principal};
use ringhold_wire::wire::{Owners, Request, Response};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use crate::cli::http::error::{Error, Kind};
use crate::cli::http::upstream::{PROBE_LIMIT, Upstream};
use crate::client::{self, Client, Options};

/// How long a node is waited for once another has answered.
const PATIENCE: Duration = Duration::from_secs(1);
/// The same for a node that did not answer the last time.
const PATIENCE_IF_SILENT: Duration = Duration::from_millis(100);
/// How long a node has before the next one is asked too, if any node's answer will do.
const HEDGE_AFTER: Duration = Duration::from_millis(600);
/// How old the list of nodes may be.
const LISTED_FOR: Duration = Duration::from_secs(3);
/// The connections are closed when no page has asked for this long.
const IDLE_LIMIT: Duration = Duration::from_secs(15);
const CLOSE_LIMIT: Duration = Duration::from_millis(500);

/// Returns a function that takes the content out of a response, if it has the expected pattern.
macro_rules! pick {
    ($pattern:pat => $content:expr) => {
        |response| if let $pattern = response { Some($content) } else { None }
    };
}
pub(super) use pick;

pub struct Nodes {
    options: Options,
    members: Mutex<Members>,
}

#[derive(Default)]
struct Members {
    /// The id of the cluster, and the version of its list of nodes.
    home: String,
    version: u64,
    listed: Option<Instant>,
    /// When a page last asked; `None` once the connections are closed.
    used: Option<Instant>,
    /// It is asked first, because it knows best which nodes are up.
    leader: Option<NodeNumber>,
    all: BTreeMap<NodeNumber, Member>,
}

struct Member {
    address: String,
    /// Empty until the node has answered.
    name: String,
    is_silent: bool,
    client: Arc<tokio::sync::Mutex<Option<Client>>>,
}

/// What each node has answered, or why it has not.
pub struct Answers<T> {
    pub answered: BTreeMap<NodeNumber, T>,
    pub silent: BTreeMap<NodeNumber, Error>,
}

impl<T> Answers<T> {
    /// Fails if no node has answered.
    pub fn at_least_one(self) -> Result<Answers<T>, Error> {
        match self.silent.values().min_by_key(|why| why.kind == Kind::Unreachable) {
            Some(why) if self.answered.is_empty() => Err(none_answers(why.clone())),
            _ => Ok(self),
        }
    }

    pub fn silent_json(&self) -> Value {
        self.silent.iter().map(|(node, why)| json!({"node": node, "why": why.message})).collect()
    }
}

impl Nodes {
    pub fn new(options: Options) -> Arc<Nodes> {
        let name = format!("ringhold {} (console)", env!("CARGO_PKG_VERSION"));
        Arc::new(Nodes { options: Options { name, admin: true, ..options }, members: Mutex::default() })
    }

    pub fn identity(&self) -> &Identity {
        &self.options.identity
    }

    /// Returns the holder of the certificate.
    pub fn principal(&self) -> Result<Principal, Error> {
        let unusable = || Error::new(Kind::Failed, "`ringhold http` has no usable certificate: name one with --tls");
        self.identity().principal().ok_or_else(unusable)
    }

    /// Returns the name and the address of each node.
    pub fn list(&self) -> BTreeMap<NodeNumber, (String, String)> {
        self.members().all.iter().map(|(node, member)| (*node, (member.name.clone(), member.address.clone()))).collect()
    }

    pub fn set_leader(&self, leader: Option<NodeNumber>) {
        self.members().leader = leader;
    }

    /// Notes that a page asks. Fails if no node has ever answered.
    pub fn begin(self: &Arc<Self>, upstream: &Upstream) -> Result<(), Error> {
        let mut members = self.members();
        match upstream.session() {
            Ok(session) => {
                let welcome = session.client.welcome();
                if members.home != welcome.home {
                    *members = Members { home: welcome.home, used: members.used, ..Members::default() };
                }
                members.learn(welcome.owners, welcome.number, session.client.address());
            }
            Err(why) if members.all.is_empty() => return Err(why),
            Err(_) => {}
        }
        if members.used.replace(Instant::now()).is_none() {
            tokio::spawn(self.clone().close_when_idle());
        }
        Ok(())
    }

    /// Asks all nodes at once.
    pub async fn each<T>(self: &Arc<Self>, request: Request, pick: fn(Response) -> Option<T>) -> Answers<T> {
        let mut answers = Answers { answered: BTreeMap::new(), silent: BTreeMap::new() };
        let (to, mut results) = mpsc::unbounded_channel();
        // For each node that is waited for: whether it was silent.
        let mut waiting = BTreeMap::new();
        let mut first_answer = None;
        loop {
            // An answer may bring news of further nodes.
            for (node, is_silent) in self.silent_last() {
                let is_done = answers.answered.contains_key(&node) || answers.silent.contains_key(&node);
                if !is_done && waiting.insert(node, is_silent).is_none() {
                    self.send(node, request.clone(), to.clone());
                }
            }
            let patience = waiting.values().map(|is_silent| if *is_silent { PATIENCE_IF_SILENT } else { PATIENCE });
            let Some(patience) = patience.max() else { return answers };
            let until = first_answer.map_or_else(|| Instant::now() + 2 * PROBE_LIMIT, |at| at + patience);
            let Ok(Some((node, result))) = timeout_at(until, results.recv()).await else { break };
            waiting.remove(&node);
            match result.and_then(|response| pick(response).ok_or_else(unexpected)) {
                Ok(answer) => {
                    first_answer.get_or_insert_with(Instant::now);
                    answers.answered.insert(node, answer);
                }
                Err(why) => drop(answers.silent.insert(node, why)),
            }
        }
        for node in waiting.into_keys() {
            self.members().update(node, |member| member.is_silent = true);
            answers.silent.insert(node, late());
        }
        answers
    }

    /// Asks for something that every node knows, and that changes nothing.
    pub async fn any<T>(self: &Arc<Self>, request: Request, pick: fn(Response) -> Option<T>) -> Result<T, Error> {
        Ok(self.first(request, pick).await?.1)
    }

    /// Returns the address of a node that answers.
    pub async fn answering(self: &Arc<Self>) -> Result<String, Error> {
        let (node, ()) = self.first(Request::Health, |_| Some(())).await?;
        self.list().remove(&node).map(|(_, address)| address).ok_or_else(late)
    }

    pub async fn connect(&self, address: String) -> Result<Client, client::Error> {
        Client::connect(Options { addresses: vec![address], ..self.options.clone() }).await
    }

    /// Asks one node.
    pub async fn one<T>(
        &self,
        node: NodeNumber,
        request: Request,
        pick: fn(Response) -> Option<T>,
    ) -> Result<T, Error> {
        pick(self.ask(node, request).await?).ok_or_else(unexpected)
    }

    async fn first<T>(
        self: &Arc<Self>,
        request: Request,
        pick: fn(Response) -> Option<T>,
    ) -> Result<(NodeNumber, T), Error> {
        let (to, mut results) = mpsc::unbounded_channel();
        let (mut untried, mut waiting, mut failed) = (self.silent_last().into_iter(), 0, late());
        loop {
            if let Some((node, _)) = untried.next() {
                self.send(node, request.clone(), to.clone());
                waiting += 1;
            } else if waiting == 0 {
                return Err(none_answers(failed));
            }
            match timeout(HEDGE_AFTER, results.recv()).await {
                Ok(Some((node, Ok(response)))) => return Ok((node, pick(response).ok_or_else(unexpected)?)),
                Ok(Some((_, Err(why)))) if why.kind == Kind::Denied => return Err(why),
                Ok(Some((_, Err(why)))) => (waiting, failed) = (waiting - 1, why),
                _ => {}
            }
        }
    }

    /// Returns the nodes and whether they are silent, the silent ones last.
    fn silent_last(&self) -> Vec<(NodeNumber, bool)> {
        let members = self.members();
        let mut nodes: Vec<_> = members.all.iter().map(|(node, member)| (*node, member.is_silent)).collect();
        nodes.sort_by_key(|(node, is_silent)| (*is_silent, members.leader != Some(*node)));
        nodes
    }

    /// Asks in a task of its own: a late answer still shows that the node is back.
    fn send(
        self: &Arc<Self>,
        node: NodeNumber,
        request: Request,
        to: mpsc::UnboundedSender<(NodeNumber, Result<Response, Error>)>,
    ) {
        let nodes = self.clone();
        tokio::spawn(async move { drop(to.send((node, nodes.ask(node, request).await))) });
    }

    async fn ask(&self, node: NodeNumber, request: Request) -> Result<Response, Error> {
        let asked = async {
            match self.attempt(node, request.clone()).await {
                // A connection also ends when shards leave its node.
                Err(client::Error::ConnectionLost { .. }) => {
                    self.members().update(node, Member::disconnect);
                    self.attempt(node, request).await
                }
                answered => answered,
            }
        };
        let answered = timeout(PROBE_LIMIT, asked).await;
        let is_silent = !matches!(answered, Ok(Ok(_) | Err(client::Error::Failed(_))));
        self.members().update(node, |member| {
            member.is_silent = is_silent;
            if is_silent {
                member.disconnect();
            }
        });
        answered.map_err(|_| late())?.map_err(Error::from)
    }

    async fn attempt(&self, node: NodeNumber, request: Request) -> Result<Response, client::Error> {
        let client = self.client(node).await?;
        let is_stale = self.members().listed.is_none_or(|at| at.elapsed() > LISTED_FOR);
        if is_stale && let Response::Owners(owners) = client.request(Request::Owners, Duration::MAX).await? {
            let mut members = self.members();
            members.listed = Some(Instant::now());
            members.learn(owners, node, client.address());
        }
        client.request(request, Duration::MAX).await
    }

    /// Returns the client of a node, and connects if there is none.
    async fn client(&self, node: NodeNumber) -> Result<Client, client::Error> {
        let member = self.members().all.get(&node).map(|member| (member.address.clone(), member.client.clone()));
        let (address, slot) = member.ok_or(client::Error::NoAddress)?;
        let mut slot = slot.lock().await;
        // A client whose node has gone turns to another one.
        if let Some(client) = slot.as_ref().filter(|client| client.address() == address) {
            return Ok(client.clone());
        }
        let client = self.connect(address).await?;
        self.members().update(node, |member| member.name = client.welcome().node.name);
        Ok(slot.insert(client).clone())
    }

    async fn close_when_idle(self: Arc<Self>) {
        loop {
            let until = self.members().used.map(|at| at + IDLE_LIMIT).filter(|until| *until > Instant::now());
            let Some(until) = until else { break };
            sleep_until(until).await;
        }
        let mut members = self.members();
        members.used = None;
        for member in members.all.values_mut() {
            let client = member.client.try_lock().ok().and_then(|mut client| client.take());
            if let Some(client) = client {
                tokio::spawn(timeout(CLOSE_LIMIT, client.close()));
            }
        }
    }

    fn members(&self) -> MutexGuard<'_, Members> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Members {
    /// Takes a newer list of nodes from the node `from`, which was reached at `reached`.
    fn learn(&mut self, owners: Owners, from: NodeNumber, reached: String) {
        if owners.version <= self.version && !self.all.is_empty() {
            return;
        }
        self.version = owners.version;
        let mut addresses: BTreeMap<_, _> = owners.nodes.into_iter().collect();
        // A standalone node lists none, and a forwarded port is not the address that a node knows.
        addresses.insert(from, reached);
        self.all.retain(|node, member| addresses.get(node) == Some(&member.address));
        for (node, address) in addresses {
            let member = Member { address, name: String::new(), is_silent: false, client: Arc::default() };
            self.all.entry(node).or_insert(member);
        }
    }

    fn update(&mut self, node: NodeNumber, change: impl FnMut(&mut Member)) {
        self.all.get_mut(&node).into_iter().for_each(change);
    }
}

impl Member {
    /// Forgets the client. An attempt to connect goes on.
    fn disconnect(&mut self) {
        if let Ok(mut client) = self.client.try_lock() {
            *client = None;
        }
    }
}

fn late() -> Error {
    Error::new(Kind::Unreachable, "no answer came in time")
}

fn none_answers(why: Error) -> Error {
    match why.kind {
        Kind::Unreachable => Error::new(why.kind, format!("the cluster is not available: {}", why.message)),
        _ => why,
    }
}

fn unexpected() -> Error {
    Error::new(Kind::Failed, "unexpected response from the node: use `ringhold http` of its release")
}
