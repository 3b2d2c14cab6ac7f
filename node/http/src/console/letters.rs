//! `/console/letters`: the dead letters of all nodes in pages, and the actions that retry or drop them.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use ringhold_client::client::admin::nodes::Nodes;
use ringhold_client::client::admin::{
    ActorType, Admin, DeadLetter, DeadLetterList, LetterFilter, ListedLetter, NodeNumber, letter_number,
};
use ringhold_client::client::dynamic::{DecodedLetter, letter_filter, parse_reason};
use ringhold_client::client::text::{counted, reason_word};
use ringhold_client::client::{Detail, Reason};
use ringhold_wire::wire::LETTERS_MAX;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::actions::{Preview, Task, bad_token};
use super::actors::types_of_any;
use super::keys::{Keys, Reported, with_key};
use super::operate::Outcome;
use super::{Answer, silent_json};
use crate::error::{Error, Kind};
use crate::query::Query;

const LETTERS_SHOWN: u32 = 50;
/// How many letters a preview or an outcome describes.
const EXAMPLES_MAX: usize = 3;
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a retry waits for the handlers. A busy cluster never comes to rest.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// For each node, the highest number of the letters that are meant. A node that is left out has none.
pub type Bounds = BTreeMap<NodeNumber, u64>;

/// The letters of a list or of an action. Empty text selects all.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Selection {
    #[serde(rename = "type")]
    to_type: String,
    reason: String,
    cause: String,
    letters: Option<Vec<(NodeNumber, u64)>>,
}

impl Selection {
    fn filter(&self, types: &[ActorType]) -> Result<LetterFilter, Error> {
        let reason = given(&self.reason).map(parse_reason).transpose()?;
        Ok(LetterFilter {
            numbers: self
                .letters
                .as_ref()
                .map(|all| all.iter().map(|&(node, number)| letter_number(node, number)).collect()),
            cause: given(&self.cause).map(String::from),
            ..letter_filter(given(&self.to_type), reason, types)?
        })
    }

    /// Returns the same selection as arguments of `ringhold deadletter`.
    fn arguments(&self, filter: &LetterFilter) -> Vec<String> {
        let flags = [("type", &self.to_type), ("reason", &self.reason), ("cause", &self.cause)];
        let flags = flags.into_iter().filter_map(|(flag, text)| Some(format!("--{flag}={}", given(text)?)));
        let arguments: Vec<String> = flags.chain(filter.numbers.iter().flatten().map(u64::to_string)).collect();
        if arguments.is_empty() { vec!["--all".into()] } else { arguments }
    }
}

fn given(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

pub async fn list(nodes: &Arc<Nodes>, query: &Query) -> Answer {
    let parse = |text: &str| {
        text.parse().ok().filter(|limit| *limit <= LETTERS_MAX).ok_or(format!("write a number up to {LETTERS_MAX}"))
    };
    let limit = query.value("limit", parse)?.unwrap_or(LETTERS_SHOWN);
    let text = |name| query.text(name).unwrap_or_default().to_owned();
    let before = given(&text("before")).map(serde_json::from_str::<Bounds>).transpose();
    let before = Arc::new(before.map_err(|_| Error::invalid("`before` must be the `older` of an earlier answer"))?);
    let types = types_of_any(nodes).await?;
    let filter = Selection { to_type: text("type"), reason: text("reason"), cause: text("cause"), letters: None }
        .filter(&types)?;
    let found = nodes.each(move |admin| {
        let node = admin.client().welcome().number;
        let newest = Option::as_ref(&before).map(|before| before.get(&node).copied().unwrap_or(0));
        let filter = LetterFilter { newest, ..filter.clone() };
        async move {
            // One more shows where the next page begins.
            let found = admin.node_dead_letters(filter, limit + 1).await?;
            let details = admin.letter_details(node, &found.letters).await;
            // The nodes may run different versions of a type.
            let types = if found.letters.is_empty() { Vec::new() } else { admin.actor_types().await? };
            Ok((found, details, types))
        }
    });
    let found = found.await.at_least_one()?;
    let of_nodes = found.answered.iter().map(|(node, (found, ..))| (*node, &found.letters[..])).collect();
    let has_more =
        |node: &NodeNumber| matches!(&found.answered[node], (of, ..) if of.matching > of.letters.len() as u64);
    let (page, older) = merge(of_nodes, has_more, limit.min(LETTERS_MAX - 1) as usize);
    let senders = page.iter().filter_map(|(_, letter)| sender(letter));
    let keys = Keys::look_up(nodes, &types, senders.collect()).await;
    let letters = page.into_iter().map(|(node, letter)| {
        let (_, details, types) = &found.answered[&node];
        letter_json(node, letter, &details.get(&letter.number).cloned().unwrap_or_default(), types, &keys)
    });
    Ok(json!({
        "matching": found.answered.values().map(|(found, ..)| found.matching).sum::<u64>(),
        "letters": letters.collect::<Value>(),
        "older": (!older.is_empty()).then(|| json!(older).to_string()),
        "reasons": Vec::from(Reason::ALL.map(|reason| reason_word(reason as u8))),
        "silent": silent_json(&found),
    }))
}

/// Takes the newest letters of all nodes, and returns where the others begin. It keeps each node's order, so that none is skipped.
/// If a node has more letters than it has listed, its last one is left for the next page.
fn merge(
    mut left: BTreeMap<NodeNumber, &[DeadLetter]>,
    has_more: impl Fn(&NodeNumber) -> bool,
    limit: usize,
) -> (Vec<(NodeNumber, &DeadLetter)>, Bounds) {
    let mut page = Vec::new();
    while page.len() < limit
        && let Some((node, letters)) =
            left.iter_mut().max_by_key(|(_, letters)| letters.first().map(|first| first.at_us))
        && (letters.len() > 1 || !has_more(node))
        && let Some(letter) = letters.split_off_first()
    {
        page.push((*node, letter));
    }
    (page, left.into_iter().filter_map(|(node, letters)| Some((node, letters.first()?.number))).collect())
}

fn sender(letter: &DeadLetter) -> Option<Reported> {
    let from = letter.from();
    (!from.is_client()).then(|| (from.type_id, from.key, letter.tenant.clone()))
}

fn letter_json(node: NodeNumber, letter: &DeadLetter, detail: &Detail, types: &[ActorType], keys: &Keys) -> Value {
    let DecodedLetter { json, key, why, .. } = DecodedLetter::with_detail(node, letter.number, letter, detail, types);
    let is_python = types.iter().any(|of| of.type_id == letter.to_type && of.is_python);
    let class = detail.cause.as_deref().and_then(|cause| cause.split(':').next());
    let value = json!({
        "node": node,
        "number": letter.number,
        "at_us": letter.at_us,
        "reason": json["reason"],
        "exception": class.filter(|class| is_python && !class.contains(' ')),
        "explanation": why,
        "tenant": letter.tenant,
        "type": json["to"]["type"],
        "from": sender(letter).map(|from| keys.describe(&from, json!({"tenant": letter.tenant}))),
        "message": json["message"],
        "device": letter.device,
        "can_retry": !json["message"].is_null(),
    });
    with_key(&key, value)
}

/// Previews a retry or a drop. With the `token` of an earlier preview, it selects no letter that is newer than that.
pub async fn preview(
    nodes: &Arc<Nodes>,
    which: &Selection,
    retry: bool,
    token: Option<&str>,
) -> Result<Preview, Error> {
    let admin = nodes.connect_any().await?.admin();
    let types = admin.actor_types().await?;
    let filter = which.filter(&types)?;
    let list = match token {
        Some(token) => {
            admin
                .dead_letters_up_to(&filter, &serde_json::from_str(token).map_err(|_| bad_token())?, LETTERS_MAX)
                .await?
        }
        None => admin.dead_letters(&filter, LETTERS_MAX).await?,
    };
    if list.matching == 0 {
        let silent: String = list.silent.iter().map(|silent| format!("; {silent}")).collect();
        return Err(Error::new(
            Kind::Conflict,
            format!("no such dead letter is kept: it may have been handled{silent}"),
        ));
    }
    let (verb, command, effect) =
        if retry { ("Retry", "retry", "is sent again") } else { ("Drop", "drop", "is deleted permanently") };
    let decoded = list.letters.iter().take(EXAMPLES_MAX).map(|listed| DecodedLetter::listed(&list, listed, &types));
    let mut effects: Vec<String> =
        decoded.map(|one| format!("the message {} to {} {effect}", one.message, one.to)).collect();
    if let more @ 1.. = list.matching - effects.len() as u64 {
        effects.push(format!("the same applies to {}", counted(more, "older letter")));
    }
    let title = format!("{verb} {}", counted(list.matching, "dead letter"));
    let (token, warnings) =
        (Some(json!(list.newest()).to_string()), list.silent.iter().map(ToString::to_string).collect());
    let mut preview = Preview::new(Task::Letters { list, retry }, title, effects, &["deadletter", command, "--yes"]);
    preview.arguments.extend(which.arguments(&filter));
    Ok(Preview { token, warnings, ..preview })
}

pub async fn execute(admin: &Admin, list: &DeadLetterList, retry: bool) -> Result<Outcome, Error> {
    let admin = admin.within(RETRY_TIMEOUT);
    let before = if retry { Some(admin.dead_letters(&LetterFilter::default(), 0).await?.newest()) } else { None };
    let done = if retry { admin.retry_dead_letters(list).await? } else { admin.drop_dead_letters(list).await? };
    let mut outcome = Outcome::of(done.to_string());
    if !done.is_complete() {
        outcome.problems = std::mem::take(&mut outcome.said);
    }
    if let Some(before) = before.filter(|_| done.done > 0) {
        // The retry has happened, whatever fails from here on.
        if let Err(why) = report_new_failures(&admin, list, &before, &mut outcome).await {
            outcome.problems += &format!("\ncannot find out whether the messages have failed again: {why}");
        }
    }
    Ok(outcome)
}

/// Looks for the retried messages among the letters that are newer than `before`.
async fn report_new_failures(
    admin: &Admin,
    retried: &DeadLetterList,
    before: &Bounds,
    outcome: &mut Outcome,
) -> Result<(), ringhold_client::client::Error> {
    let sent: HashSet<_> = retried.letters.iter().map(|one| (one.letter.to(), &one.letter.payload)).collect();
    let has_failed_again = |one: &&ListedLetter| {
        before.get(&one.node).is_none_or(|newest| one.letter.number > *newest)
            && sent.contains(&(one.letter.to(), &one.letter.payload))
    };
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    let (now, is_settled) = loop {
        let is_settled = admin.client().settle(CHECK_INTERVAL).await.is_ok_and(|found| found.settled);
        let now = admin.dead_letters(&LetterFilter::default(), LETTERS_MAX).await?;
        let have_all_failed = now.letters.iter().filter(has_failed_again).count() >= retried.letters.len();
        if is_settled || have_all_failed || Instant::now() >= deadline {
            break (now, is_settled);
        }
        sleep(CHECK_INTERVAL).await;
    };
    let failed: Vec<_> = now.letters.iter().filter(has_failed_again).collect();
    let types = admin.actor_types().await?;
    let is_partial = retried.matching > retried.letters.len() as u64;
    if !failed.is_empty() {
        let at_least = if is_partial { "at least " } else { "" };
        outcome.problems += &format!("\n{at_least}{} failed again", counted(failed.len() as u64, "message"));
        for one in failed.into_iter().take(EXAMPLES_MAX).map(|listed| DecodedLetter::listed(&now, listed, &types)) {
            outcome.problems += &format!("\nthe message to {} is a dead letter again: {}", one.to, one.why);
        }
    } else if !is_settled || is_partial || !now.silent.is_empty() {
        outcome.said += "\nno new failure was found so far. A message that fails again becomes a new dead letter";
    }
    Ok(())
}
