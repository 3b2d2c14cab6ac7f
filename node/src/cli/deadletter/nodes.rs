//! The dead letters of all nodes of a cluster, as one list.
//!
//! Each node numbers its own. Letters of the node that was asked keep their numbers; those of another node are prefixed
//! with that node's number: letter 17 of node 2 is 2000000000017. A number from the list therefore identifies one
//! letter, and programs that talk to a single node see the numbers that they always did.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ringhold_wire::wire::{DeadLetter, DeadLetters, LetterFilter, LetterRequest, LettersDone, Request, Response};
use tokio::task::JoinSet;

use super::super::connect::{self, Connection};
use super::super::exit::{self, Failure};

/// More letters than a node ever has.
const STEP: u64 = 1_000_000_000_000;

/// The nodes that are asked.
pub struct AskedNodes<'a> {
    connection: &'a Connection,
    /// The number of the node that was asked; 0 for a standalone node.
    own: u32,
    all: Vec<u32>,
}

/// A node that did not answer, and why.
pub type Silent = (u32, String);

/// The letters of all nodes that answered.
#[derive(Default)]
pub struct LettersFound {
    pub matching: u64,
    /// The newest first, each with its node and its number in the list.
    pub letters: Vec<(u32, u64, DeadLetter)>,
    /// The newest letter of each node that has any.
    pub newest: BTreeMap<u32, u64>,
    pub silent: Vec<Silent>,
}

impl<'a> AskedNodes<'a> {
    pub fn of(connection: &'a Connection) -> AskedNodes<'a> {
        let welcome = connection.client().welcome();
        let mut all: Vec<u32> = welcome.owners.nodes.iter().map(|(number, _)| *number).collect();
        if !all.contains(&welcome.number) {
            all.insert(0, welcome.number);
        }
        AskedNodes { connection, own: welcome.number, all }
    }

    pub fn are_several(&self) -> bool {
        self.all.len() > 1
    }

    /// Returns the letters that match the filter, and shows at most `limit` of them.
    pub async fn list(&self, filter: &LetterFilter, limit: u32) -> Result<LettersFound, Failure> {
        let mut asked = JoinSet::new();
        for (node, filter) in self.filters(filter) {
            let asking = self.ask(node, LetterRequest::List { filter, limit });
            asked.spawn(async move { (node, asking.await) });
        }
        let answers: BTreeMap<u32, _> = asked.join_all().await.into_iter().collect();
        let mut found = LettersFound::default();
        for (node, answer) in answers {
            let DeadLetters { matching, newest, letters } = match answer {
                Ok(Response::DeadLetters(letters)) => letters,
                Ok(_) => return Err(unexpected(node)),
                // The command fails without the node that was asked.
                Err(failure) if node == self.own => return Err(failure),
                Err(failure) => {
                    found.silent.push((node, failure.message));
                    continue;
                }
            };
            found.matching += matching;
            found.newest.extend(newest.map(|newest| (node, newest)));
            found.letters.extend(letters.into_iter().map(|letter| (node, self.listed(node, letter.number), letter)));
        }
        found.letters.sort_by_key(|(node, listed, letter)| Reverse((letter.at_us, *node, *listed)));
        found.letters.truncate(limit as usize);
        Ok(found)
    }

    /// Asks each node that has matching letters to handle them, up to the newest one that was listed.
    pub async fn handle(
        &self,
        filter: &LetterFilter,
        newest: &BTreeMap<u32, u64>,
        request: impl Fn(LetterFilter) -> LetterRequest,
    ) -> Result<(LettersDone, Vec<Silent>), Failure> {
        let (mut done, mut silent) = (LettersDone::default(), Vec::new());
        for (node, filter) in self.filters(filter) {
            let Some(newest) = newest.get(&node) else { continue };
            let of_it = match self.ask(node, request(LetterFilter { newest: Some(*newest), ..filter })).await {
                Ok(Response::DeadLettersDone(of_it)) => of_it,
                Ok(_) => return Err(unexpected(node)),
                Err(failure) if node == self.own => return Err(failure),
                Err(failure) => {
                    silent.push((node, failure.message));
                    continue;
                }
            };
            done.matching += of_it.matching;
            done.done += of_it.done;
            for (reason, count) in of_it.left {
                match done.left.iter_mut().find(|(known, _)| *known == reason) {
                    Some((_, all)) => *all += count,
                    None => done.left.push((reason, count)),
                }
            }
        }
        Ok((done, silent))
    }

    fn ask(&self, node: u32, request: LetterRequest) -> impl Future<Output = Result<Response, Failure>> + use<> {
        // A node of any release understands the direct request.
        let request = if node == self.own { request.into() } else { Request::DeadLettersOf { node, request } };
        let (client, limit) = (self.connection.client().clone(), self.connection.limit());
        async move { client.request(request, limit).await.map_err(connect::failure) }
    }

    /// Returns the filter for each node that may have matching letters.
    fn filters(&self, filter: &LetterFilter) -> Vec<(u32, LetterFilter)> {
        let Some(numbers) = &filter.numbers else {
            return self.all.iter().map(|node| (*node, filter.clone())).collect();
        };
        let mut of_each: BTreeMap<u32, Vec<u64>> = BTreeMap::new();
        for listed in numbers {
            let (node, number) = split(self.own, *listed);
            of_each.entry(node).or_default().push(number);
        }
        let filter = |numbers| LetterFilter { numbers: Some(numbers), ..filter.clone() };
        of_each.into_iter().map(|(node, numbers)| (node, filter(numbers))).collect()
    }

    /// Returns the number of a node's letter in the list.
    fn listed(&self, node: u32, number: u64) -> u64 {
        if node == self.own { number } else { with_node(node, number) }
    }
}

/// Returns the number by which any node finds the letter of a node.
pub fn with_node(node: u32, number: u64) -> u64 {
    u64::from(node) * STEP + number
}

/// Returns the node of the letter with this number in the list, and its number there.
fn split(own: u32, listed: u64) -> (u32, u64) {
    match u32::try_from(listed / STEP) {
        Ok(node @ 1..) => (node, listed % STEP),
        _ => (own, listed),
    }
}

fn unexpected(node: u32) -> Failure {
    Failure::new(exit::FAILED, format!("unexpected response from node {node}: use a client of its release"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_means_one_letter_and_those_of_the_node_that_was_asked_are_its_own() {
        assert_eq!(split(1, 17), (1, 17));
        assert_eq!(split(3, 2_000_000_000_017), (2, 17));
        assert_eq!(split(2, 2_000_000_000_017), (2, 17), "from whichever node the list is");
        assert_eq!(split(0, 17), (0, 17), "of a standalone node");
    }
}
