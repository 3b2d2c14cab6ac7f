//! Checks and compiles a source file of actors.
//!
//! The compiler is recursive, and some programs make it take exponential time. So it runs in a child process with limits, which
//! reads the source from stdin and writes its verdict to stdout.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Stdio};

use bincode::config::standard;
use bincode::serde::{decode_from_slice, encode_to_vec};
use ringhold_source::{Declared, Program, Refusal, SOURCE_BYTES_MAX, STACK_BYTES};
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use serde_json::json;

use crate::client::Code;
use crate::client::text::{counted, number};
use crate::columns::printable;
use crate::exit::{self, Failure};
use ringhold_node::runtime::program::own_program;

/// The first argument of the child process.
pub const CHECKER: &str = "source-checker";
/// It counts processor time, so that the verdict does not depend on the machine's load.
const PROCESSOR_SECONDS_MAX: u64 = 20;
const HEAP_BYTES_MAX: u64 = 1 << 30;

/// The types of a valid file, and their code unless this binary cannot generate any.
type Checked = (Vec<Declared>, Option<Program>);
type Verdict = Result<Checked, Refusal>;

pub fn check(path: &Path) -> Result<Checked, Failure> {
    let name = printable(&path.display().to_string());
    check_text(&read(path, &name)?, &name)
}

/// Checks the text of a file that has this name in error messages.
pub fn check_text(source: &str, name: &str) -> Result<Checked, Failure> {
    check_in_child(source, name)?.map_err(|refusal| refused(&refusal, source, name))
}

pub fn read(path: &Path, name: &str) -> Result<String, Failure> {
    if path.extension().is_some_and(|extension| extension == "py") {
        let why = format!("cannot read {name}: it is Python. Run `ringhold translate` on it, and name the result");
        return Err(Failure::coded(Code::InvalidSource, why));
    }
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
        _ => decode_from_slice(&ended.stdout, standard()).map(|(verdict, _)| verdict).map_err(|_| {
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
    let source = io::read_to_string(io::stdin()).map_err(failed)?;
    #[cfg(feature = "cranelift")]
    let verdict: Verdict = ringhold_source::compile(&source).map(|(types, program)| (types, Some(program)));
    #[cfg(not(feature = "cranelift"))]
    let verdict: Verdict = ringhold_source::check(&source).map(|types| (types, None));
    let bytes = encode_to_vec(&verdict, standard()).expect("all its sequences have a known length");
    io::stdout().write_all(&bytes).and_then(|()| io::stdout().flush()).map_err(failed)?;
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
