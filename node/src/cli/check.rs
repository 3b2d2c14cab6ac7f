//! `check`: checks a source file of actors.
//!
//! The checker is recursive, and some programs make it take exponential time. So it runs in a child process with limits, which
//! reads the source from stdin and prints its verdict as JSON.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Stdio};

use ringhold_kernels::message::slot_bytes_for;
use ringhold_source::{Declared, Refusal, SOURCE_BYTES_MAX, STACK_BYTES};
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use serde_json::{Value, json};

use super::exit::{self, Failure};
use super::output::{self, Output, Table, counted, number, printable};
use crate::client::Code;
use crate::config::Config;
use crate::runtime::program::own_program;

/// The first argument of the child process.
pub const CHECKER: &str = "source-checker";
/// It counts processor time, so that the verdict does not depend on the machine's load.
const PROCESSOR_SECONDS_MAX: u64 = 20;
const HEAP_BYTES_MAX: u64 = 1 << 30;

type Verdict = Result<Vec<Declared>, Refusal>;

pub fn run(path: &Path, output: Output) -> Result<u8, Failure> {
    let name = printable(&path.display().to_string());
    let source = read(path, &name)?;
    let actors = check_in_child(&source, &name)?.map_err(|refusal| refused(&refusal, &source, &name))?;
    let result =
        json!({"file": path.display().to_string(), "actors": actors.iter().map(actor_json).collect::<Vec<_>>()});
    output.result(result, || summary(&actors, &name));
    Ok(exit::OK)
}

fn read(path: &Path, name: &str) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(SOURCE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes))
        .map_err(|why| Failure::coded(Code::InvalidArgument, format!("cannot read {name}: {why}")))?;
    if bytes.len() > SOURCE_BYTES_MAX {
        let most = SOURCE_BYTES_MAX >> 10;
        let why =
            format!("cannot check {name}: it is larger than {most} KiB. Move everything but the actors out of it");
        return Err(Failure::coded(Code::SourceLimit, why));
    }
    String::from_utf8(bytes).map_err(|error| {
        let line = error.as_bytes()[..error.utf8_error().valid_up_to()].split(|byte| *byte == b'\n').count();
        Failure::coded(
            Code::InvalidSource,
            format!("cannot read {name}: line {line} is not UTF-8. Save the file in that encoding"),
        )
    })
}

fn check_in_child(source: &str, name: &str) -> Result<Verdict, Failure> {
    let run = || {
        let mut command = Command::new(own_program()?);
        command.env("RUST_BACKTRACE", "0");
        let mut child =
            command.arg(CHECKER).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        // The child reads everything before it writes. If it dies earlier, its status tells why.
        let _ = child.stdin.take().expect("it is piped").write_all(source.as_bytes());
        child.wait_with_output()
    };
    let internal = |why: String| Failure::coded(Code::Internal, format!("cannot check {name}: {why}"));
    let ended = run().map_err(|why: io::Error| internal(format!("cannot start the checker: {why}")))?;
    let exceeded = |what: String| {
        let remedy = "Simplify its most deeply nested types and expressions, and its largest patterns and constants";
        Failure::coded(Code::SourceLimit, format!("cannot check {name}: that takes {what}. {remedy}"))
    };
    match ended.status.signal().and_then(Signal::from_named_raw) {
        Some(Signal::XCPU) => Err(exceeded(format!("more than {PROCESSOR_SECONDS_MAX} s of processor time"))),
        // Rust aborts when the heap or the stack is exhausted.
        Some(Signal::ABORT) => Err(exceeded("too much memory".into())),
        _ => serde_json::from_slice(&ended.stdout).map_err(|_| {
            let said =
                printable(&String::from_utf8_lossy(&ended.stderr).split_whitespace().collect::<Vec<_>>().join(" "));
            internal(format!("the checker failed ({}): {said}", ended.status))
        }),
    }
}

/// Runs the child process.
pub fn checker() -> Result<u8, Failure> {
    let limits = [
        (Resource::Core, 0),
        (Resource::Cpu, PROCESSOR_SECONDS_MAX),
        // A thread's stack counts as data.
        (Resource::Data, HEAP_BYTES_MAX + STACK_BYTES as u64),
    ];
    let failed = |why: io::Error| Failure::new(exit::FAILED, why.to_string());
    for (resource, most) in limits {
        let inherited = getrlimit(resource);
        let current = Some(inherited.current.map_or(most, |inherited| inherited.min(most)));
        setrlimit(resource, Rlimit { current, ..inherited }).map_err(|why| failed(why.into()))?;
    }
    // SAFETY: it installs no handler. A parent may have set the signal to be ignored.
    unsafe { libc::signal(libc::SIGXCPU, libc::SIG_DFL) };
    let verdict: Verdict = ringhold_source::check(&io::read_to_string(io::stdin()).map_err(failed)?);
    output::print(&serde_json::to_string(&verdict).expect("a verdict is maps with text for keys"));
    Ok(exit::OK)
}

fn refused(refusal: &Refusal, source: &str, name: &str) -> Failure {
    let count = refusal.problems.len() + refusal.omitted;
    let mut text = format!("{name} has {}", counted(count as u64, "problem"));
    for problem in &refusal.problems {
        text.push_str(&format!("\n\n{name}:{}:{}: {}", problem.line, problem.column, printable(&problem.message)));
        problem.excerpt(source).lines().for_each(|line| text.push_str(&format!("\n{}", printable(line))));
    }
    if refusal.omitted > 0 {
        text.push_str(&format!("\n\nThe other {} are not shown", number(refusal.omitted as u64)));
    }
    let code = if refusal.exceeds_limit { Code::SourceLimit } else { Code::InvalidSource };
    Failure {
        details: Some(json!({"problems": refusal.problems, "omitted": refusal.omitted})),
        ..Failure::coded(code, text)
    }
}

/// Uses the names of `actor types`.
fn actor_json(Declared { schema, version, formers }: &Declared) -> Value {
    let former = |(version, hash): &(u32, u64)| json!({"version": version, "layout_hash": format!("{hash:016x}")});
    json!({
        "name": schema.name,
        "about": schema.about,
        "type_id": format!("0x{:08x}", schema.type_id().0),
        "layout_hash": format!("{:016x}", schema.layout_hash()),
        "version": version,
        "formers": formers.iter().map(former).collect::<Vec<_>>(),
        "key": schema.key_type().to_string(),
        "state_bytes": schema.state.size(),
        "message_bytes": schema.message.size(),
        "reply_bytes": schema.reply.size(),
        "threads_per_actor": schema.threads_per_actor,
    })
}

fn summary(actors: &[Declared], name: &str) -> String {
    let mut table =
        Table::new(["TYPE", "LAYOUT", ">VERSION", ">STATE BYTES", ">MESSAGE BYTES", ">REPLY BYTES", "ABOUT"]);
    for Declared { schema, version, .. } in actors {
        let [state, message, reply] =
            [&schema.state, &schema.message, &schema.reply].map(|ty| number(ty.size() as u64));
        let layout = format!("{:016x}", schema.layout_hash());
        table.row([schema.name.clone(), layout, version.to_string(), state, message, reply, schema.about.clone()]);
    }
    table.drop_if_empty("ABOUT");
    let mut text = format!("{name} is valid\n\n{}", table.text());
    let largest =
        actors.iter().map(|actor| actor.schema.message.size().max(actor.schema.reply.size())).max().unwrap_or(0);
    match slot_bytes_for(largest) {
        Some(needed) if needed <= Config::default().queues.slot_bytes as usize => {}
        Some(needed) => text.push_str(&format!("\nIts messages and replies need `queues.slot_bytes = {needed}`\n")),
        None => text.push_str("\nA reply is too large for any slot, so its asks would fail: make it smaller\n"),
    }
    text
}
