//! A connection to each node, for dashboards that must stay responsive while nodes are down.
//!
//! A client needs seconds to notice that its node was killed, and a node that relays a request waits for a dead node too. So [`Nodes`]
//! queries each node directly, and stops waiting for late ones.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_wire::network::BoxFuture;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::{Admin, NodeNumber, Owners};
use crate::client::dynamic::PROBE_TIMEOUT;
use crate::client::{Client, Code, Error, Options};

/// How long to wait for a node once another has answered.
const GRACE: Duration = Duration::from_secs(1);
/// The same for a node that did not answer the previous request.
const GRACE_IF_SILENT: Duration = Duration::from_millis(100);
/// How long to wait for a node before the next one is queried too, if any node's answer will do.
const HEDGE_AFTER: Duration = Duration::from_millis(600);
/// How often the list of nodes is refreshed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3);
/// The connections are closed after this long without use.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// A call that can be made at several nodes.
type Call<T> = Arc<dyn Fn(Admin) -> BoxFuture<'static, Result<T, Error>> + Send + Sync>;
type Results<T> = mpsc::UnboundedSender<(NodeNumber, Result<T, Error>)>;

/// The connections. They are opened on demand.
pub struct Nodes {
    options: Options,
    members: Mutex<Members>,
}

#[derive(Default)]
struct Members {
    /// The id of the cluster, and the version of its list of nodes.
    home: String,
    version: u64,
    refreshed: Option<Instant>,
    /// The last use; `None` once the connections are closed.
    used: Option<Instant>,
    /// The leader is queried first, because it knows best which nodes are up.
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

/// The answer or the error of each node.
pub struct Answers<T> {
    pub answered: BTreeMap<NodeNumber, T>,
    pub silent: BTreeMap<NodeNumber, Error>,
}

impl<T> Answers<T> {
    /// Fails if no node has answered. A refusal is reported in preference to a missing answer.
    pub fn at_least_one(self) -> Result<Answers<T>, Error> {
        match self.silent.values().min_by_key(|error| !error.is_final()) {
            Some(error) if self.answered.is_empty() => Err(error.clone()),
            _ => Ok(self),
        }
    }
}

impl Nodes {
    /// Connects as an administrator, which a node accepts even while it sheds load.
    pub fn new(options: Options) -> Arc<Nodes> {
        Arc::new(Nodes { options: Options { admin: true, ..options }, members: Mutex::default() })
    }

    pub fn options(&self) -> &Options {
        &self.options
    }

    /// Returns the name and the address of each node.
    pub fn list(&self) -> BTreeMap<NodeNumber, (String, String)> {
        let members = self.members.lock();
        members.all.iter().map(|(node, member)| (*node, (member.name.clone(), member.address.clone()))).collect()
    }

    pub fn set_leader(&self, leader: Option<NodeNumber>) {
        self.members.lock().leader = leader;
    }

    /// Keeps the connections open, and learns the nodes from a connected client. Fails if there is none and no node is known.
    pub fn keep_alive(self: &Arc<Self>, client: Result<Client, Error>) -> Result<(), Error> {
        let mut members = self.members.lock();
        match client {
            Ok(client) => {
                let welcome = client.welcome();
                if members.home != welcome.home {
                    *members = Members { home: welcome.home, used: members.used, ..Members::default() };
                }
                members.learn(welcome.owners, welcome.number, client.address());
            }
            Err(error) if members.all.is_empty() => return Err(error),
            Err(_) => {}
        }
        if members.used.replace(Instant::now()).is_none() {
            tokio::spawn(self.clone().close_when_idle());
        }
        Ok(())
    }

    /// Makes a call at all nodes concurrently.
    pub async fn each<T: Send + 'static, F: Future<Output = Result<T, Error>> + Send + 'static>(
        self: &Arc<Self>,
        call: impl Fn(Admin) -> F + Send + Sync + 'static,
    ) -> Answers<T> {
        let call: Call<T> = Arc::new(move |admin| Box::pin(call(admin)));
        let mut answers = Answers { answered: BTreeMap::new(), silent: BTreeMap::new() };
        let (to, mut results) = mpsc::unbounded_channel();
        // The nodes that have yet to answer, and whether they were silent before.
        let mut waiting = BTreeMap::new();
        let mut first_answer = None;
        loop {
            // An answer may have revealed further nodes.
            for (node, is_silent) in self.by_preference() {
                let is_done = answers.answered.contains_key(&node) || answers.silent.contains_key(&node);
                if !is_done && waiting.insert(node, is_silent).is_none() {
                    self.spawn(node, call.clone(), to.clone());
                }
            }
            let grace = waiting.values().map(|is_silent| if *is_silent { GRACE_IF_SILENT } else { GRACE }).max();
            let Some(grace) = grace else { return answers };
            let until = first_answer.map_or_else(|| Instant::now() + 2 * PROBE_TIMEOUT, |at| at + grace);
            let Ok(Some((node, result))) = timeout_at(until, results.recv()).await else { break };
            waiting.remove(&node);
            match result {
                Ok(answer) => {
                    first_answer.get_or_insert_with(Instant::now);
                    answers.answered.insert(node, answer);
                }
                Err(error) => {
                    answers.silent.insert(node, error);
                }
            }
        }
        for node in waiting.into_keys() {
            self.members.lock().update(node, |member| member.is_silent = true);
            answers.silent.insert(node, self.late(node));
        }
        answers
    }

    /// Makes a read-only call at one node after another, and returns the first answer.
    pub async fn any<T: Send + 'static, F: Future<Output = Result<T, Error>> + Send + 'static>(
        self: &Arc<Self>,
        call: impl Fn(Admin) -> F + Send + Sync + 'static,
    ) -> Result<T, Error> {
        let call: Call<T> = Arc::new(move |admin| Box::pin(call(admin)));
        let (to, mut results) = mpsc::unbounded_channel();
        let (mut untried, mut waiting, mut last_error) = (self.by_preference().into_iter(), 0, Error::NoAddress);
        loop {
            if let Some((node, _)) = untried.next() {
                self.spawn(node, call.clone(), to.clone());
                waiting += 1;
            } else if waiting == 0 {
                return Err(last_error);
            }
            match timeout(HEDGE_AFTER, results.recv()).await {
                Ok(Some((_, Err(error)))) if error.code() != Code::Denied => {
                    (waiting, last_error) = (waiting - 1, error)
                }
                Ok(Some((_, answer))) => return answer,
                Ok(None) | Err(_) => {}
            }
        }
    }

    /// Makes a call at one node.
    pub async fn one<T: Send + 'static, F: Future<Output = Result<T, Error>> + Send + 'static>(
        self: &Arc<Self>,
        node: NodeNumber,
        call: impl Fn(Admin) -> F + Send + Sync + 'static,
    ) -> Result<T, Error> {
        let (to, mut results) = mpsc::unbounded_channel();
        self.spawn::<T>(node, Arc::new(move |admin| Box::pin(call(admin))), to);
        results.recv().await.ok_or(Error::Closed)?.1
    }

    /// Opens a dedicated connection to a node that answers. It is not closed when the others become idle.
    pub async fn connect_any(self: &Arc<Self>) -> Result<Client, Error> {
        let address = self.any(|admin| async move { admin.health().await.map(|_| admin.client().address()) }).await?;
        self.connect(address).await
    }

    async fn connect(&self, address: String) -> Result<Client, Error> {
        Client::connect(Options { addresses: vec![address], ..self.options.clone() }).await
    }

    /// Returns the nodes and whether they are silent: the leader first, the silent ones last.
    fn by_preference(&self) -> Vec<(NodeNumber, bool)> {
        let members = self.members.lock();
        let mut nodes: Vec<_> = members.all.iter().map(|(node, member)| (*node, member.is_silent)).collect();
        nodes.sort_by_key(|(node, is_silent)| (*is_silent, members.leader != Some(*node)));
        nodes
    }

    /// Makes a call in a separate task, so that even a late answer shows that the node is back.
    fn spawn<T: Send + 'static>(self: &Arc<Self>, node: NodeNumber, call: Call<T>, to: Results<T>) {
        let nodes = self.clone();
        tokio::spawn(async move {
            let attempts = async {
                loop {
                    let (address, admin) = nodes.admin(node).await?;
                    let answer = call(admin.clone()).await;
                    // A client whose node is gone turns to another node, whose answer does not count.
                    if admin.client().address() == address {
                        return answer;
                    }
                }
            };
            let answer = match timeout(PROBE_TIMEOUT, attempts).await {
                Ok(Err(Error::Timeout { .. })) | Err(_) => Err(nodes.late(node)),
                Ok(answer) => answer,
            };
            nodes.record(node, !matches!(answer, Ok(_) | Err(Error::Failed(_))));
            let _ = to.send((node, answer));
        });
    }

    /// Returns a node's address and its connection, and refreshes the list of nodes if that is due.
    fn admin(&self, node: NodeNumber) -> BoxFuture<'_, Result<(String, Admin), Error>> {
        Box::pin(async move {
            let member =
                self.members.lock().all.get(&node).map(|member| (member.address.clone(), member.client.clone()));
            let (address, slot) = member.ok_or(Error::NoAddress)?;
            let mut slot = slot.lock().await;
            let client = match slot.clone().filter(|client| client.address() == address) {
                Some(client) => client,
                None => slot.insert(self.connect(address.clone()).await?).clone(),
            };
            drop(slot);
            let admin = client.admin().within(PROBE_TIMEOUT);
            let is_due = {
                let mut members = self.members.lock();
                if client.address() == address {
                    members.update(node, |member| member.name = client.welcome().node.name);
                }
                members.refreshed.is_none_or(|at| at.elapsed() > REFRESH_INTERVAL)
            };
            if is_due {
                let owners = admin.owners().await?;
                let mut members = self.members.lock();
                members.refreshed = Some(Instant::now());
                members.learn(owners, client.welcome().number, client.address());
            }
            Ok((address, admin))
        })
    }

    /// Records whether a node has answered, and drops the connection to a silent one.
    fn record(&self, node: NodeNumber, is_silent: bool) {
        self.members.lock().update(node, |member| {
            member.is_silent = is_silent;
            if is_silent {
                member.disconnect();
            }
        });
    }

    fn late(&self, node: NodeNumber) -> Error {
        let address = self.members.lock().all.get(&node).map(|member| member.address.clone()).unwrap_or_default();
        Error::Unreachable { address, detail: "no answer came in time".into() }
    }

    async fn close_when_idle(self: Arc<Self>) {
        loop {
            let until = self.members.lock().used.map(|at| at + IDLE_TIMEOUT).filter(|until| *until > Instant::now());
            let Some(until) = until else { break };
            sleep_until(until).await;
        }
        let mut members = self.members.lock();
        members.used = None;
        for client in members.all.values().filter_map(Member::disconnect) {
            tokio::spawn(timeout(CLOSE_TIMEOUT, client.close()));
        }
    }
}

impl Members {
    /// Adopts a newer list of nodes from the node `from`, which was reached at `reached`.
    fn learn(&mut self, owners: Owners, from: NodeNumber, reached: String) {
        if owners.version <= self.version && !self.all.is_empty() {
            return;
        }
        self.version = owners.version;
        let mut addresses: BTreeMap<_, _> = owners.nodes.into_iter().collect();
        // A standalone node lists no address, and a node does not know the address of a forwarded port.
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
    /// Takes the client, unless it is still connecting.
    fn disconnect(&self) -> Option<Client> {
        self.client.try_lock().ok()?.take()
    }
}
