//! Times an ask of a `committed` type, whose answer waits for a checkpoint and thus for the disk. It alternates with the
//! baseline: an fsync of 4 KiB written to a file in the same folder.

use std::fs::File;
use std::io::Write;
use std::time::{Duration, Instant};

use ringhold::Key;

use crate::actors::{cell, meter};
use crate::machine::{LocalNode, touch};
use crate::{Failure, percentile};

pub async fn run(quick: bool) -> Result<(), Failure> {
    const CELLS: u64 = 1_000;
    let times = if quick { 20 } else { 500 };
    println!("\nlatency: one ask at a time of a committed type, {times} times, beside an fsync of 4 KiB in turns");
    let (mut figures, mut alone) = (Vec::new(), Vec::new());
    for committed in [false, true] {
        let here = LocalNode::start(|config| {
            if committed {
                config.actors.committed = vec!["cell".into()];
            }
        })
        .await?;
        touch(&here.client, CELLS, 1).await?;
        let mut file = File::create(here.folder.path().join("fsync"))?;
        let (mut asks, mut fsyncs) = (Vec::new(), Vec::new());
        for time in 0..times {
            let began = Instant::now();
            here.client.ask(Key(time % CELLS), cell::Message::Read).await?;
            asks.push(began.elapsed());
            // Wait, because the checkpoint of the previous ask may still be in progress.
            tokio::time::sleep(Duration::from_millis(2)).await;
            let began = Instant::now();
            file.write_all(&[time as u8; 4096])?;
            file.sync_data()?;
            fsyncs.push(began.elapsed());
        }
        asks.sort_unstable();
        fsyncs.sort_unstable();
        let (p50, p99) = (percentile(&asks, 0.5), percentile(&asks, 0.99));
        let (fsync50, fsync99) = (percentile(&fsyncs, 0.5), percentile(&fsyncs, 0.99));
        let name = if committed { "committed" } else { "fast" };
        println!("{name:>12}: ask p50 {p50:.1?}, p99 {p99:.1?}; fsync p50 {fsync50:.1?}, p99 {fsync99:.1?}");
        figures.push(p50);
        alone.push(fsync50);
        here.end().await?;
    }
    println!(
        "a committed ask takes {:.1} x an fsync (p50), {:.1} x what it takes more than a fast one",
        figures[1].as_secs_f64() / alone[1].as_secs_f64(),
        figures[1].saturating_sub(figures[0]).as_secs_f64() / alone[1].as_secs_f64()
    );
    println!("the same with so many clients connected, each of which has sent something; p50");
    for clients in if quick { vec![10] } else { vec![1, 100, 1_000] } {
        let (fast, committed) = among(clients, times).await?;
        println!("{clients:>12}: fast {fast:.1?}, committed {committed:.1?}");
    }
    Ok(())
}

/// Times an ask of a fast type and one of a committed type, with `clients` clients connected.
async fn among(clients: usize, times: u64) -> Result<(Duration, Duration), Failure> {
    let here = LocalNode::start(|config| config.actors.committed = vec!["cell".into()]).await?;
    let mut others = Vec::new();
    for other in 1..clients as u64 {
        let client = here.another_client().await?;
        client.ask(Key(other), cell::Message::Read).await?;
        others.push(client);
    }
    let (mut fast, mut committed) = (Vec::new(), Vec::new());
    for _ in 0..times {
        let began = Instant::now();
        here.client.ask(Key(0), meter::Message::Read).await?;
        fast.push(began.elapsed());
        let began = Instant::now();
        here.client.ask(Key(0), cell::Message::Read).await?;
        committed.push(began.elapsed());
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    drop(others);
    here.end().await?;
    fast.sort_unstable();
    committed.sort_unstable();
    Ok((percentile(&fast, 0.5), percentile(&committed, 0.5)))
}
