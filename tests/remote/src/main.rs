//! Benchmarks the remote actors of other frameworks. `bench cluster` runs this program. One process
//! tells or asks an actor in another process on this machine.
//!
//! ```text
//! ringhold-remote-peers ractor|kameo tell --messages N --bytes B
//! ringhold-remote-peers ractor|kameo ask  --messages N --bytes B
//! ```
//!
//! Each command starts a copy of itself to host the actor, warms up, measures, and prints one JSON object.
//! `{"elapsed_s": …}` is the time from the first tell until all are known to be handled. `{"asks_us": […]}` has the
//! time of each ask, in order.

mod kameo;
mod ractor;

use std::process::{ExitCode, Stdio};
use std::time::Duration;

use clap::{Parser, ValueEnum};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, Command};

#[derive(Parser)]
struct Arguments {
    #[arg(value_enum)]
    framework: Framework,
    #[arg(value_enum)]
    part: Part,
    /// The number of measured messages. A tenth as many are sent first as a warm-up.
    #[arg(long, default_value_t = 1_000)]
    messages: u64,
    /// Bytes of a message's payload.
    #[arg(long, default_value_t = 24)]
    bytes: usize,
}

#[derive(Clone, Copy, ValueEnum)]
enum Framework {
    Ractor,
    Kameo,
}

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    Tell,
    Ask,
    /// Hosts the actor until standard input ends. The first line of output is its address.
    #[value(hide = true)]
    Serve,
}

pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The timeout for each step before the measurement.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// The operations that one process performs on another process's actor.
pub trait Remote {
    /// Sends the actor `messages` tells and waits until it has handled them. Returns the count that the actor reports.
    async fn tell(&self, messages: u64, payload: &[u8]) -> Result<u64, Failure>;
    async fn ask(&self, payload: &[u8]) -> Result<(), Failure>;
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime can be made");
    match runtime.block_on(run(&arguments)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("ringhold-remote-peers: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(arguments: &Arguments) -> Result<(), Failure> {
    if let Part::Serve = arguments.part {
        return match arguments.framework {
            Framework::Ractor => ractor::serve().await,
            Framework::Kameo => kameo::serve().await,
        };
    }
    let name = match arguments.framework {
        Framework::Ractor => "ractor",
        Framework::Kameo => "kameo",
    };
    let mut server = Command::new(std::env::current_exe()?)
        .args([name, "serve"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let place = place(&mut server).await?;
    match arguments.framework {
        Framework::Ractor => measure(&ractor::connect(&place).await?, arguments).await?,
        Framework::Kameo => measure(&kameo::connect(&place).await?, arguments).await?,
    }
    server.kill().await?;
    Ok(())
}

async fn place(server: &mut Child) -> Result<String, Failure> {
    let mut line = String::new();
    BufReader::new(server.stdout.take().expect("it is piped")).read_line(&mut line).await?;
    match line.trim() {
        "" => Err("the process with the actor did not start".into()),
        place => Ok(place.into()),
    }
}

async fn measure(remote: &impl Remote, arguments: &Arguments) -> Result<(), Failure> {
    let payload = vec![7; arguments.bytes];
    let warm = (arguments.messages / 10).max(1);
    match arguments.part {
        Part::Tell => {
            let had = remote.tell(warm, &payload).await?;
            let began = std::time::Instant::now();
            let has = remote.tell(arguments.messages, &payload).await?;
            let elapsed = began.elapsed();
            if has - had != arguments.messages {
                return Err(format!("told {} times, it had {}", arguments.messages, has - had).into());
            }
            println!("{}", json!({ "elapsed_s": elapsed.as_secs_f64() }));
        }
        _ => {
            for _ in 0..warm {
                remote.ask(&payload).await?;
            }
            let mut asks = Vec::with_capacity(arguments.messages as usize);
            for _ in 0..arguments.messages {
                let began = std::time::Instant::now();
                remote.ask(&payload).await?;
                asks.push(began.elapsed().as_secs_f64() * 1e6);
            }
            println!("{}", json!({ "asks_us": asks }));
        }
    }
    Ok(())
}

/// Waits until the parent process has exited.
pub async fn until_orphaned() {
    let _ = tokio::io::stdin().read_to_end(&mut Vec::new()).await;
}
