//! What a message costs with checkpoints, by the number of actors.
//!
//! A client tells each meter ten times, in rounds, and waits until everything is handled. The meters are new actors with 16 bytes
//! of state each. The node is a separate process with one worker, and has the default configuration except for checkpoints.

use std::time::Instant;

use ringhold::Key;

use crate::actors::meter;
use crate::machine::{NodeProcess, PATIENCE};
use crate::{Failure, percentile};

const ROUNDS: u64 = 10;

pub async fn run(quick: bool) -> Result<(), Failure> {
    let (turns, sizes) = if quick { (1, [1_000, 10_000]) } else { (3, [100_000, 1_000_000]) };
    println!("\ngrowth: each actor is told {ROUNDS} times by one client, {turns} turns");
    let mut by_size = Vec::new();
    for actors in sizes {
        let mut taken = [Vec::new(), Vec::new()];
        for _ in 0..turns {
            for (checkpoints, taken) in [false, true].into_iter().zip(&mut taken) {
                taken.push(tell_all(actors, checkpoints).await?);
            }
        }
        taken.iter_mut().for_each(|taken| taken.sort_by(f64::total_cmp));
        let [without, with] = taken.map(|taken| percentile(&taken, 0.5));
        println!(
            "{actors:>9} actors: {without:>6.0} ns a message without checkpoints, {with:>6.0} ns with them ({:.2} x)",
            with / without
        );
        by_size.push(with);
    }
    println!("a message of the larger number costs {:.2} x as much as one of the smaller", by_size[1] / by_size[0]);
    Ok(())
}

/// Returns the nanoseconds per message until everything is handled.
async fn tell_all(actors: u64, checkpoints: bool) -> Result<f64, Failure> {
    let folder = tempfile::tempdir()?;
    let on_or_off = if checkpoints { "on" } else { "off" };
    let node = NodeProcess::start_with(folder.path(), "cpu", &format!("[checkpoints]\nenabled = \"{on_or_off}\"\n"))?;
    let client = node.client().await?;
    let began = Instant::now();
    for round in 0..ROUNDS {
        for key in 0..actors {
            client.tell(Key(key), meter::Message::Add { amount: round }).await?;
        }
    }
    if !client.settle(PATIENCE).await?.settled {
        return Err("the meters did not settle".into());
    }
    let took = began.elapsed();
    let meter::Reply::Is { added, sum } = client.ask(Key(actors - 1), meter::Message::Read).await?;
    if (added, sum) != (ROUNDS, (0..ROUNDS).sum()) {
        return Err(format!("the last meter was told {added} times, with {sum} in all").into());
    }
    client.close().await?;
    Ok(took.as_secs_f64() * 1e9 / (actors * ROUNDS) as f64)
}
