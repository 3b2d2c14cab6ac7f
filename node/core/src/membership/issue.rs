//! Issues certificates and join tokens with the authority's key: on this node if it has the key, otherwise on one that
//! does.

use std::fmt;
use std::time::Duration;

use ringhold_cluster::peers::PeerName;
use ringhold_cluster::state::{Member, NodeNumber, State};
use ringhold_wire::tls::{self, Authority, SigningRequest, Token, serial_of_pem};
use ringhold_wire::wire::{Code, Failed};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::task::JoinSet;

use crate::membership::Cluster;
use crate::membership::calls::call;
use crate::membership::protocol::{Message, Reply};

/// The timeouts for another node to report whether it has the key, and to issue a certificate or token.
const HAS_KEY_TIMEOUT: Duration = Duration::from_secs(1);
const ISSUE_TIMEOUT: Duration = Duration::from_secs(2);

/// A request to a node that may have the authority's key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Issue {
    /// Asks whether the node has the key.
    HasKey,
    Certificates(Vec<SigningRequest>),
    /// With `for_holder`, the token is for a node that will also receive the authority's key.
    Token {
        valid_s: u64,
        for_holder: bool,
    },
    /// Asks for the authority's key itself, because the receiver has the only copy and is about to be removed.
    Key,
}

/// The answer to an [`Issue`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Issued {
    HasKey(bool),
    /// PEM, in the order of the requests.
    Certificates(Vec<String>),
    /// The token as text, and when it expires: seconds since the Unix epoch.
    Token {
        text: String,
        expires_s: u64,
    },
    /// PEM.
    Key(Secret),
}

/// A string that is redacted in logs.
#[derive(Clone, Serialize, Deserialize)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

/// Which node will hold the authority's key after a node is removed, if the cluster has the key at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyStays {
    /// No further handover is needed: the key is on a remaining node, or on no node that answers.
    Here,
    /// This node is being removed, and the given node can fetch the key from it.
    With(NodeNumber),
}

/// An audit log entry for certificates or tokens issued to another node.
pub struct IssuedTo {
    pub subject: String,
    /// The serial number of the join token that the other node presented.
    pub serial: Option<String>,
    pub from: String,
    pub what: &'static str,
    /// The serial numbers of the issued certificates or token.
    pub issued: Value,
}

/// Writes an entry to the audit log when something is issued to another node.
pub(super) type Record = Box<dyn Fn(IssuedTo) + Send + Sync>;

impl Cluster {
    /// Sets the callback that records certificates and tokens issued to other nodes. Call this only once.
    pub(crate) fn record_issued(&self, record: impl Fn(IssuedTo) + Send + Sync + 'static) {
        let _ = self.record.set(Box::new(record));
    }

    pub(super) fn has_issued(&self, issued: IssuedTo) {
        if let Some(record) = self.record.get() {
            record(issued);
        }
    }

    /// Issues certificates or a token, on this node or on another one.
    pub(crate) async fn issue(&self, wanted: Issue) -> Result<Issued, Failed> {
        match self.authority() {
            Ok(authority) => self.issue_with(&authority, wanted),
            Err(why) => self
                .issue_elsewhere(wanted)
                .await
                .map_err(|elsewhere| Failed::new(elsewhere.code(), format!("{why}. {elsewhere}"))),
        }
    }

    /// Answers another node's [`Issue`].
    pub(super) fn issue_for(&self, from: &PeerName, wanted: Issue) -> Result<Issued, Failed> {
        let authority = match (self.authority(), &wanted) {
            (authority, Issue::HasKey) => return Ok(Issued::HasKey(authority.is_ok())),
            (authority, _) => authority?,
        };
        // A node that is still joining gets its certificates with its join token instead.
        if self.state().by_id(&from.id).is_none() {
            return Err(Failed::new(Code::Conflict, "certificates and tokens are issued only to members"));
        }
        let what = match &wanted {
            Issue::HasKey => "nothing",
            Issue::Certificates(_) => "certificates",
            Issue::Token { .. } => "a join token",
            Issue::Key => "the authority's key",
        };
        tracing::info!(node = from.name, "issued {what} for another node, which does not have the authority's key");
        let issued = self.issue_with(&authority, wanted)?;
        self.has_issued(IssuedTo {
            subject: format!("node `{}`", from.name),
            serial: None,
            from: from.address.clone(),
            what,
            issued: match &issued {
                Issued::HasKey(_) => Value::Null,
                Issued::Certificates(signed) => signed.iter().map(|signed| serial_of_pem(signed)).collect(),
                Issued::Token { text, .. } => text.parse().ok().map(|token: Token| hex::encode(token.serial())).into(),
                Issued::Key(_) => "ca.key".into(),
            },
        });
        Ok(issued)
    }

    fn authority(&self) -> Result<Authority, Failed> {
        Authority::of(&self.options.identity).map_err(not_issued)
    }

    fn issue_with(&self, authority: &Authority, wanted: Issue) -> Result<Issued, Failed> {
        let network = &*self.options.network;
        match wanted {
            Issue::HasKey => Ok(Issued::HasKey(true)),
            Issue::Key => Ok(Issued::Key(Secret(authority.key_pem()))),
            Issue::Certificates(requests) => {
                let signed = requests.iter().map(|request| authority.sign_request(request, network));
                signed.collect::<Result<_, _>>().map(Issued::Certificates).map_err(not_issued)
            }
            Issue::Token { valid_s, for_holder } => {
                let name = self.state().cluster.as_ref().map(|cluster| cluster.name.clone()).unwrap_or_default();
                let valid = Duration::from_secs(valid_s);
                let token = match for_holder {
                    true => authority.token_for_holder(&name, valid, network),
                    false => authority.token(&name, valid, network),
                };
                let token = token.map_err(not_issued)?;
                Ok(Issued::Token { text: token.to_string(), expires_s: token.expires().as_secs() })
            }
        }
    }

    /// Ensures that the cluster keeps the authority's key when `leaving` is removed. If that node appears to have the
    /// only copy, this node fetches the key.
    ///
    /// # Errors
    /// If the key would be lost. The message includes the remedy.
    pub(crate) async fn keep_key(&self, state: &State, leaving: NodeNumber) -> Result<KeyStays, String> {
        let (own, has_it_here) = (self.number(), self.authority().is_ok());
        let Some(member) = state.nodes.get(&leaving) else { return Ok(KeyStays::Here) };
        if has_it_here != (own == leaving) {
            return Ok(KeyStays::Here);
        }
        let Holders { has_it, .. } = self.holders().await;
        let is_leaving = |holder: &&Member| holder.id == member.id;
        if has_it.iter().any(|holder| !is_leaving(&holder)) || own != leaving && !has_it.iter().any(|h| is_leaving(&h))
        {
            return Ok(KeyStays::Here);
        }
        let by_hand = format!(
            "node `{}` has the only copy of the authority's key, without which no node can join and no certificate \
             can be renewed. Copy `tls/ca.key` from its data directory to the data directory of a remaining node, and \
             try again",
            member.name
        );
        if own == leaving {
            return self.heir(state).await.map(KeyStays::With).ok_or(by_hand);
        }
        let kept = match self.call_member(state, leaving, &Message::Issue(Issue::Key), ISSUE_TIMEOUT).await {
            Ok(Reply::Issued(Ok(Issued::Key(Secret(key))))) => {
                tls::keep_key(&self.options.identity, &key, &*self.options.network).map_err(|why| why.to_string())
            }
            Ok(Reply::Issued(Err(why))) => Err(why.text),
            Ok(_) => Err("its answer was unexpected".into()),
            Err(why) => Err(why.to_string()),
        };
        kept.map_err(|why| format!("{by_hand}. This node could not take it over: {why}"))?;
        tracing::warn!(
            "this node has the authority's key from now on: node `{}`, which had the only copy, is being removed",
            member.name
        );
        Ok(KeyStays::Here)
    }

    /// Returns another member that answers and could fetch the authority's key from this node.
    async fn heir(&self, state: &State) -> Option<NodeNumber> {
        for number in state.nodes.keys().filter(|number| **number != self.number()) {
            if self.call_member(state, *number, &Message::Present, HAS_KEY_TIMEOUT).await.is_ok() {
                return Some(*number);
            }
        }
        None
    }

    /// Asks the members that have the key, one after another.
    pub(super) async fn issue_elsewhere(&self, wanted: Issue) -> Result<Issued, Failed> {
        let Holders { has_it, silent } = self.holders().await;
        let mut failed = Vec::new();
        for member in has_it {
            match self.call(&member.address, &Message::Issue(wanted.clone()), ISSUE_TIMEOUT).await {
                Ok(Reply::Issued(Ok(issued))) => return Ok(issued),
                Ok(Reply::Issued(Err(why))) => failed.push(format!("node `{}`: {why}", member.name)),
                Ok(_) => failed.push(format!("unexpected response from node `{}`", member.name)),
                Err(why) => failed.push(why.to_string()),
            }
        }
        // A node that does not answer may have the key.
        let code = if silent.is_empty() { Code::Conflict } else { Code::Unavailable };
        let why = match (failed.is_empty(), silent.is_empty()) {
            (false, _) => format!("No other node could do it either: {}", failed.join("; ")),
            (true, false) => format!(
                "No other node that answers has the key. These do not answer, and one of them has it: {}. Start it, and try again",
                silent.join(", ")
            ),
            (true, true) => {
                "No other node has the key either: if Ringhold created the authority, the last node with its key is \
                             gone. See `docs/certificates.md` to continue with a new authority"
                    .into()
            }
        };
        Err(Failed::new(code, why))
    }

    /// Asks all other members in parallel whether they have the key.
    pub(super) async fn holders(&self) -> Holders {
        let (state, own) = (self.state(), self.number());
        let others = state.nodes.iter().filter(|(number, _)| **number != own);
        let mut asked = JoinSet::new();
        for (number, member) in others {
            let (peers, number, member) = (self.peers.clone(), *number, member.clone());
            asked.spawn(async move {
                let has_it =
                    call(&peers, &member.address, Some(member.id), &Message::Issue(Issue::HasKey), HAS_KEY_TIMEOUT)
                        .await;
                (number, member, has_it)
            });
        }
        let (mut has_it, mut silent): (Vec<(NodeNumber, Member)>, _) = (Vec::new(), Vec::new());
        while let Some(Ok((number, member, answer))) = asked.join_next().await {
            match answer {
                Ok(Reply::Issued(Ok(Issued::HasKey(true)))) => has_it.push((number, member)),
                Ok(_) => {}
                Err(_) => silent.push(format!("`{}` ({})", member.name, member.address)),
            }
        }
        has_it.sort_by_key(|(number, _)| *number);
        silent.sort();
        Holders { has_it: has_it.into_iter().map(|(_, member)| member).collect(), silent }
    }
}

fn not_issued(error: tls::Error) -> Failed {
    Failed::new(Code::Conflict, error.to_string())
}

/// The other members that have, or may have, the authority's key.
pub(super) struct Holders {
    /// The members that have the key.
    pub has_it: Vec<Member>,
    /// Names and addresses of the members that did not answer.
    silent: Vec<String>,
}
