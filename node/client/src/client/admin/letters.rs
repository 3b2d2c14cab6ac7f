//! The dead letters of all nodes, as one list.
//!
//! Each node numbers its own letters. In the list, those of the connected node keep their numbers, and all others are prefixed with
//! their node's number: letter 17 of node 2 is 2000000000017.

use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ringhold_actor::schema::Schema;
use ringhold_wire::frame::session_and_number;
use ringhold_wire::labelled;
use ringhold_wire::wire::{
    DeadLetters, FailureQuery, Failures, LetterRequest, Request, Response, Senders, Welcome, admin,
};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::{Admin, DeadLetter, LetterFilter, NodeNumber};
use crate::client::text::{counted, explain, number, reason_text, reason_word};
use crate::client::{Detail, Error, Reason};

/// More letters than a node ever stores.
const STEP: u64 = 1_000_000_000_000;

/// The dead letters that matched a filter. Pass it to [`Admin::retry_dead_letters`] or [`Admin::drop_dead_letters`].
#[derive(Clone, Debug, Default)]
pub struct DeadLetterList {
    /// How many letters matched, whatever the limit.
    pub matching: u64,
    /// The newest matches, newest first.
    pub letters: Vec<ListedLetter>,
    /// The nodes whose letters are missing.
    pub silent: Vec<SilentNode>,
    /// For each node with matches, a filter that selects them and no later letters, and their number.
    matches: BTreeMap<NodeNumber, (LetterFilter, u64)>,
    /// How many of the numbers in the filter matched no letter.
    not_kept: u64,
    /// The version of the shard table that the client knew before the list was made.
    table: u64,
    /// The details of faults, by node and by the letter's number there.
    details: BTreeMap<NodeNumber, BTreeMap<u64, Detail>>,
    /// The layouts of the messages that the connected node cannot convert, by their hashes.
    schemas: BTreeMap<u64, Option<Schema>>,
}

impl DeadLetterList {
    /// Returns the schema that a labelled message of these letters has, if a node knows it.
    pub(in crate::client) fn schema(&self, layout_hash: u64) -> Option<&Schema> {
        self.schemas.get(&layout_hash)?.as_ref()
    }

    /// Returns the number of the newest match on each node that has one.
    #[doc(hidden)]
    pub fn newest(&self) -> BTreeMap<NodeNumber, u64> {
        self.matches.iter().filter_map(|(node, (filter, _))| Some((*node, filter.newest?))).collect()
    }

    /// Returns the line and the cause of the fault that made one of these letters, as far as they are known.
    pub fn detail(&self, listed: &ListedLetter) -> Detail {
        self.details
            .get(&listed.node)
            .and_then(|details| details.get(&listed.letter.number))
            .cloned()
            .unwrap_or_default()
    }
}

/// A dead letter in a [`DeadLetterList`].
#[derive(Clone, Debug)]
pub struct ListedLetter {
    /// The node that stores the letter.
    pub node: NodeNumber,
    /// The number that selects the letter in [`LetterFilter::numbers`].
    pub number: u64,
    /// The message, and why it was not handled.
    pub letter: DeadLetter,
}

impl ListedLetter {
    /// Whether the client with this welcome has sent the message. An earlier client may have had the same session number.
    pub(in crate::client) fn is_from(&self, client: &Welcome) -> bool {
        let from = self.letter.from();
        from.is_client() && session_and_number(from).0 == client.session && client.born <= self.letter.at_us
    }
}

/// A node that did not answer a request about its dead letters.
#[derive(Clone, Debug, Serialize)]
pub struct SilentNode {
    /// The node's number.
    pub node: NodeNumber,
    /// The error message.
    pub why: String,
}

/// The result of retrying or dropping dead letters.
#[derive(Clone, Debug, Default)]
pub struct LetterOutcome {
    /// How many letters were retried or dropped.
    pub done: u64,
    /// How many letters still matched.
    pub matching: u64,
    /// How many of the numbers in the filter matched no letter, and how many listed letters may have moved to another node since.
    pub not_kept: u64,
    /// How many letters could not be sent and are still stored, by the number of their [`Reason`].
    pub left: Vec<(u8, u64)>,
    /// The nodes that did not answer.
    pub silent: Vec<SilentNode>,
    verb: &'static str,
}

impl Admin {
    /// Lists the newest `limit` dead letters of the connected node that match a filter.
    pub async fn node_dead_letters(&self, filter: LetterFilter, limit: u32) -> Result<DeadLetters, Error> {
        call!(self, Request::DeadLetters { filter, limit }, Response::DeadLetters(found) => found)
    }

    /// Lists the newest `limit` dead letters of all nodes that match a filter. Of the nodes, only the connected one must answer.
    pub async fn dead_letters(&self, filter: &LetterFilter, limit: u32) -> Result<DeadLetterList, Error> {
        self.list_letters(self.filters_by_node(filter), limit).await
    }

    /// Like [`Admin::dead_letters`], for the letters of these nodes, each up to its number there.
    #[doc(hidden)]
    pub async fn dead_letters_up_to(
        &self,
        filter: &LetterFilter,
        newest: &BTreeMap<NodeNumber, u64>,
        limit: u32,
    ) -> Result<DeadLetterList, Error> {
        let bounded = |(node, filter)| Some((node, LetterFilter { newest: Some(*newest.get(&node)?), ..filter }));
        self.list_letters(self.filters_by_node(filter).into_iter().filter_map(bounded).collect(), limit).await
    }

    async fn list_letters(
        &self,
        filters: BTreeMap<NodeNumber, LetterFilter>,
        limit: u32,
    ) -> Result<DeadLetterList, Error> {
        let named: usize = filters.values().filter_map(|filter| filter.numbers.as_ref()).map(Vec::len).sum();
        let table = self.client.welcome().owners.version;
        let (own, mut asked) = (self.client.welcome().number, JoinSet::new());
        for (node, filter) in filters {
            // A silent node must not use up the budget.
            let admin = self.within(self.time_left());
            asked.spawn(async move {
                let request = at_node(own, node, LetterRequest::List { filter: filter.clone(), limit });
                let found = async { call!(admin, request, Response::DeadLetters(found) => found) }.await;
                let details = admin.letter_details(node, found.as_ref().map_or(&[], |found| &found.letters)).await;
                (node, (filter, found, details))
            });
        }
        let mut list = DeadLetterList { table, ..DeadLetterList::default() };
        for (node, (filter, found, details)) in BTreeMap::from_iter(asked.join_all().await) {
            let Some(DeadLetters { matching, newest, letters }) = unless_silent(own, node, found, &mut list.silent)?
            else {
                continue;
            };
            list.matching += matching;
            list.details.insert(node, details);
            if newest.is_some() {
                list.matches.insert(node, (LetterFilter { newest, ..filter }, matching));
            }
            list.letters.extend(letters.into_iter().map(|letter| {
                let number = if node == own { letter.number } else { letter_number(node, letter.number) };
                ListedLetter { node, number, letter }
            }));
        }
        list.letters.sort_by_key(|listed| Reverse((listed.letter.at_us, listed.node, listed.number)));
        list.letters.truncate(limit as usize);
        for listed in &list.letters {
            if let Some((layout_hash, _)) = labelled::split(&listed.letter.payload)
                && let Entry::Vacant(entry) = list.schemas.entry(layout_hash)
            {
                entry.insert(self.schema(Some(listed.node), layout_hash).await);
            }
        }
        list.not_kept = (named as u64).saturating_sub(list.matching);
        Ok(list)
    }

    /// Returns the schema with this hash, if it can be found. `node` is the one that has data in that layout.
    #[doc(hidden)]
    pub async fn schema(&self, node: Option<NodeNumber>, layout_hash: u64) -> Option<Schema> {
        match self.call(Request::Cluster(admin::Request::Schema { node, layout_hash })).await {
            Ok(Response::Cluster(admin::Response::Schema(schema))) => schema.map(|schema| *schema),
            _ => None,
        }
    }

    /// Returns the details of the faults among a node's letters, by number. A node that does not answer has none.
    #[doc(hidden)]
    pub async fn letter_details(&self, node: NodeNumber, letters: &[DeadLetter]) -> BTreeMap<u64, Detail> {
        let faults = letters.iter().filter(|letter| Reason::from_u8(letter.reason).is_some_and(Reason::is_fault));
        let numbers: Vec<u64> = faults.map(|letter| letter.number).collect();
        if numbers.is_empty() {
            return BTreeMap::new();
        }
        match self.call(Request::Cluster(admin::Request::LetterDetails { node, numbers, tenant: None })).await {
            Ok(Response::Cluster(admin::Response::LetterDetails(details))) => {
                details.into_iter().map(|(number, text)| (number, Detail::parse(&text))).collect()
            }
            _ => BTreeMap::new(),
        }
    }

    /// Counts the messages of these senders that have become dead letters since this client connected, and lists the newest of each
    /// node. It leaves out those that an earlier call has found. `is_checked` ignores the earlier calls that did not set it.
    #[doc(hidden)]
    pub async fn new_failures(&self, senders: &[Senders], is_checked: bool) -> Result<DeadLetterList, Error> {
        let known = &self.client.shared().known;
        let mut list = DeadLetterList::default();
        let mut new_marks = Vec::new();
        for &senders in senders {
            let mut marks = known.lock().reported_failures.get(&(senders, is_checked)).cloned().unwrap_or_default();
            let query =
                FailureQuery { senders, marks: marks.clone(), client: 0, born_us: 0, tenant: 0, all_nodes: true };
            let answers = async { call!(self, Request::Failures(query), Response::Failures(all) => all) }.await?;
            for (node, answer) in answers {
                let Failures { count, newest, mark } = match answer {
                    Ok(failures) => failures,
                    Err(failed) => {
                        list.silent.push(SilentNode { node, why: failed.text });
                        continue;
                    }
                };
                marks.insert(node, mark);
                list.matching += count;
                if let Some((letter, detail)) = newest {
                    list.details.entry(node).or_default().insert(letter.number, Detail::parse(&detail));
                    list.letters.push(ListedLetter { node, number: letter_number(node, letter.number), letter });
                }
            }
            new_marks.extend([is_checked, false].map(|is_checked| ((senders, is_checked), marks.clone())));
        }
        list.letters.sort_by_key(|listed| Reverse((listed.letter.at_us, listed.node, listed.number)));
        known.lock().reported_failures.extend(new_marks);
        Ok(list)
    }

    /// Resends all letters that matched when the list was made, as tells and oldest first. Each is kept until its device accepts it.
    pub async fn retry_dead_letters(&self, list: &DeadLetterList) -> Result<LetterOutcome, Error> {
        // Slightly less than the client waits, so that the answer arrives in time.
        let timeout_ms = (self.time_left().as_millis() * 9 / 10).try_into().unwrap_or(u64::MAX);
        self.process_letters(list, "retried", |filter| LetterRequest::Retry { filter, timeout_ms }).await
    }

    /// Deletes all letters that matched when the list was made.
    pub async fn drop_dead_letters(&self, list: &DeadLetterList) -> Result<LetterOutcome, Error> {
        self.process_letters(list, "dropped", |filter| LetterRequest::Drop { filter }).await
    }

    async fn process_letters(
        &self,
        list: &DeadLetterList,
        verb: &'static str,
        request: impl Fn(LetterFilter) -> LetterRequest,
    ) -> Result<LetterOutcome, Error> {
        let (own, admin) = (self.client.welcome().number, self.within(self.time_left()));
        let mut outcome = LetterOutcome { verb, not_kept: list.not_kept, ..LetterOutcome::default() };
        let mut missing = 0;
        for (&node, (filter, listed)) in &list.matches {
            let request = at_node(own, node, request(filter.clone()));
            let done = async { call!(admin, request, Response::DeadLettersDone(done) => done) }.await;
            let Some(done) = unless_silent(own, node, done, &mut outcome.silent)? else { continue };
            outcome.matching += done.matching;
            outcome.done += done.done;
            missing += listed.saturating_sub(done.matching);
            for (reason, count) in done.left {
                match outcome.left.iter_mut().find(|(known, _)| *known == reason) {
                    Some((_, all)) => *all += count,
                    None => outcome.left.push((reason, count)),
                }
            }
        }
        // Durable letters that have moved with their shards still exist, under other numbers.
        if missing > 0 && self.may_shards_have_moved(list.table).await {
            outcome.not_kept += missing;
        }
        outcome.silent.extend_from_slice(&list.silent);
        Ok(outcome)
    }

    /// Whether the shard table may have changed since this version.
    async fn may_shards_have_moved(&self, table: u64) -> bool {
        let now = async { call!(self, Request::Owners, Response::Owners(owners) => owners) }.await;
        !now.is_ok_and(|now| now.version == table)
    }

    /// Returns a filter for each node that may store matching letters.
    fn filters_by_node(&self, filter: &LetterFilter) -> BTreeMap<NodeNumber, LetterFilter> {
        let welcome = self.client.welcome();
        let Some(numbers) = &filter.numbers else {
            let nodes = welcome.owners.nodes.iter().map(|(node, _)| *node).chain([welcome.number]);
            return nodes.map(|node| (node, filter.clone())).collect();
        };
        let mut by_node: BTreeMap<NodeNumber, BTreeSet<u64>> = BTreeMap::new();
        for listed in numbers {
            let (node, number) = split(welcome.number, *listed);
            by_node.entry(node).or_default().insert(number);
        }
        let filter = |numbers| LetterFilter { numbers: Some(Vec::from_iter(numbers)), ..filter.clone() };
        by_node.into_iter().map(|(node, numbers)| (node, filter(numbers))).collect()
    }
}

impl LetterOutcome {
    /// Returns whether every selected letter was retried or dropped.
    pub fn is_complete(&self) -> bool {
        self.left.iter().all(|(_, count)| *count == 0) && self.not_kept == 0 && self.silent.is_empty()
    }

    /// Returns the result that `ringhold deadletter retry --json` or `drop --json` prints.
    pub fn to_json(&self) -> Value {
        let left = self.left.iter().map(|(reason, count)| (reason_word(*reason), json!(count)));
        json!({
            self.verb: self.done,
            "matching": self.matching,
            "not_kept": self.not_kept,
            "left": Value::Object(left.collect()),
            "silent": self.silent,
        })
    }
}

impl fmt::Display for LetterOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", counted(self.done, "dead letter"), self.verb)?;
        for (reason, count) in &self.left {
            write!(f, "\n{} left where they were: {}", number(*count), reason_text(*reason))?;
        }
        if self.not_kept > 0 {
            write!(f, "\n{} of those numbers not kept", number(self.not_kept))?;
        }
        self.silent.iter().try_for_each(|silent| write!(f, "\n{silent}"))
    }
}

impl fmt::Display for SilentNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the dead letters of node {} are not known: {}", self.node, self.why)
    }
}

/// Addresses a request to a node.
fn at_node(own: NodeNumber, node: NodeNumber, request: LetterRequest) -> Request {
    if node == own { request.into() } else { Request::DeadLettersOf { node, request } }
}

/// Records the failure of another node in `silent`. A failure of the connected node fails the whole call.
fn unless_silent<T>(
    own: NodeNumber,
    node: NodeNumber,
    answer: Result<T, Error>,
    silent: &mut Vec<SilentNode>,
) -> Result<Option<T>, Error> {
    match answer {
        Err(error) if node != own => {
            silent.push(SilentNode { node, why: explain(&error) });
            Ok(None)
        }
        answer => answer.map(Some),
    }
}

/// Returns the number that selects a node's letter through any node.
pub fn letter_number(node: NodeNumber, number: u64) -> u64 {
    u64::from(node) * STEP + number
}

/// Returns the node of a listed letter, and the letter's number on that node.
fn split(own: NodeNumber, listed: u64) -> (NodeNumber, u64) {
    match u32::try_from(listed / STEP) {
        Ok(node @ 1..) => (node, listed % STEP),
        _ => (own, listed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_without_a_prefix_belongs_to_the_connected_node() {
        assert_eq!(split(1, 17), (1, 17));
        assert_eq!(split(3, letter_number(2, 17)), (2, 17));
        assert_eq!(split(2, 2_000_000_000_017), (2, 17), "through any node");
        assert_eq!(split(0, 17), (0, 17), "on a standalone node");
    }
}
