//! `deadletter`: the messages that the nodes of a cluster could not deliver.

use serde_json::{Value, json};

use super::output::{Output, Table, counted, number};
use super::{DeadLetterCommand, Globals, LetterArgs, WhichLetters, connect};
use crate::client::admin::{Admin, DeadLetterList, LetterFilter, ListedLetter};
use crate::client::dynamic::{DecodedLetter, letter_filter, parse_reason};
use crate::exit::{self, Failure};
use ringhold_actor::suggest::excerpt;
use ringhold_node::runtime::time::utc;

pub fn run(command: &DeadLetterCommand, globals: &Globals, output: Output) -> Result<u8, Failure> {
    match command {
        DeadLetterCommand::List { which, limit } => list(globals, which, *limit, output),
        DeadLetterCommand::Show { number } => show(globals, *number, output),
        DeadLetterCommand::Retry(args) => retry_or_drop(globals, args, true, output),
        DeadLetterCommand::Drop(args) => retry_or_drop(globals, args, false, output),
    }
}

fn list(globals: &Globals, which: &WhichLetters, limit: u32, output: Output) -> Result<u8, Failure> {
    let reason = which.reason.as_deref().map(parse_reason).transpose()?;
    connect::run(globals, async |admin| {
        let types = admin.actor_types().await?;
        let filter =
            LetterFilter { cause: which.cause.clone(), ..letter_filter(which.to_type.as_deref(), reason, &types)? };
        let found = admin.dead_letters(&filter, limit).await?;
        let decoded: Vec<DecodedLetter> =
            found.letters.iter().map(|listed| DecodedLetter::listed(&found, listed, &types)).collect();
        let letters: Vec<&Value> = decoded.iter().map(|letter| &letter.json).collect();
        let value = json!({"matching": found.matching, "letters": letters, "silent": found.silent});
        output
            .result(value, || list_text(&found, &decoded, filter != LetterFilter::default(), has_several_nodes(admin)));
        Ok(exit::OK)
    })
}

fn show(globals: &Globals, number: u64, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |admin| {
        let types = admin.actor_types().await?;
        let found =
            admin.dead_letters(&LetterFilter { numbers: Some(vec![number]), ..LetterFilter::default() }, 1).await?;
        let Some(listed) = found.letters.first() else {
            let unknown = format!("no dead letter {number} is kept: see `ringhold deadletter list`");
            return Err(Failure::new(exit::FAILED, found.silent.first().map_or(unknown, ToString::to_string)));
        };
        let decoded = DecodedLetter::listed(&found, listed, &types);
        output.result(&decoded.json, || letter_text(listed, &decoded, has_several_nodes(admin)));
        Ok(exit::OK)
    })
}

fn retry_or_drop(globals: &Globals, args: &LetterArgs, retry: bool, output: Output) -> Result<u8, Failure> {
    let which = &args.which;
    if args.numbers.is_empty()
        && which.to_type.is_none()
        && which.reason.is_none()
        && which.cause.is_none()
        && !args.all
    {
        return Err(Failure::usage(
            "no dead letters were selected: give their numbers, --type, --reason, --cause or --all",
        ));
    }
    let reason = which.reason.as_deref().map(parse_reason).transpose()?;
    connect::run(globals, async |admin| {
        let mut filter = letter_filter(which.to_type.as_deref(), reason, &admin.actor_types().await?)?;
        filter.cause.clone_from(&which.cause);
        filter.numbers = Some(args.numbers.clone()).filter(|numbers| !numbers.is_empty());
        let found = admin.dead_letters(&filter, 0).await?;
        if found.matching == 0 {
            let silent: String = found.silent.iter().map(|silent| format!("; {silent}")).collect();
            let message = format!("no such dead letter is kept: see `ringhold deadletter list`{silent}");
            return Err(Failure::new(exit::FAILED, message));
        }
        if !args.yes {
            let (effect, question) =
                if retry { ("sent again", "Send them?") } else { ("deleted permanently", "Drop them?") };
            output.confirm(&format!("{} would be {effect}", counted(found.matching, "dead letter")), question)?;
        }
        let outcome =
            if retry { admin.retry_dead_letters(&found).await? } else { admin.drop_dead_letters(&found).await? };
        output.result(outcome.to_json(), || format!("{outcome}\n"));
        Ok(if outcome.is_complete() { exit::OK } else { exit::FAILED })
    })
}

fn has_several_nodes(admin: &Admin) -> bool {
    let welcome = admin.client().welcome();
    welcome.owners.nodes.iter().any(|(node, _)| *node != welcome.number)
}

fn letter_text(
    ListedLetter { node, number, letter }: &ListedLetter,
    decoded: &DecodedLetter,
    with_node: bool,
) -> String {
    let mut facts = Table::new(["", ""]);
    let mut fact = |name: &str, value: String| facts.row([name.into(), value]);
    fact("number", number.to_string());
    if with_node {
        fact("node", node.to_string());
    }
    fact("to", decoded.to.clone());
    fact("from", decoded.from.clone());
    fact("why", decoded.why.clone());
    let by = if letter.device.is_empty() { String::new() } else { format!(", by {}", letter.device) };
    fact("abandoned", format!("{} UTC{by}", utc(letter.at_us)));
    fact("admitted", format!("{} UTC", utc(letter.hlc.us())));
    fact("message", decoded.message.clone());
    fact("payload", decoded.json["payload"].as_str().unwrap_or_default().into());
    let mut text = facts.body();
    if !letter.history.is_empty() {
        let mut table = Table::new(["TIME (UTC)", ">HOST", "HOW IT ENDED"]);
        for strike in &letter.history {
            table.row([utc(strike.at_us), strike.term.to_string(), strike.how.clone()]);
        }
        text.push_str(&format!("\nthe device hosts that it crashed\n{}", table.text()));
    }
    text
}

fn list_text(found: &DeadLetterList, decoded: &[DecodedLetter], is_filtered: bool, with_node: bool) -> String {
    let silent: String = found.silent.iter().map(|silent| format!("{silent}\n")).collect();
    if found.matching == 0 {
        return format!("no dead letters are kept{}\n{silent}", if is_filtered { " that match" } else { "" });
    }
    let mut table = Table::new([">NUMBER", ">NODE", "TIME (UTC)", "FROM", "TO", "MESSAGE", "WHY"]);
    for (listed, decoded) in found.letters.iter().zip(decoded) {
        table.row([
            listed.number.to_string(),
            if with_node { listed.node.to_string() } else { String::new() },
            utc(listed.letter.at_us),
            decoded.from.clone(),
            decoded.to.clone(),
            excerpt(&decoded.message).into(),
            decoded.why.clone(),
        ]);
    }
    table.drop_if_empty("NODE");
    let more = found.matching.saturating_sub(decoded.len() as u64);
    let more = if more == 0 { String::new() } else { format!("… and {} older ones\n", number(more)) };
    format!("{}{more}{silent}", table.text())
}
