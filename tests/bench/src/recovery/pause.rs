//! How long a device pauses for a checkpoint, compared with a memcpy of the changed state.
//!
//! The cells have 256 bytes each, and a fraction of them has changed since the last checkpoint. The device is idle before each
//! checkpoint, so it has no queues to copy. A CPU worker copies the states after the pause, which counts in the time until the
//! checkpoint is durable. The memcpy shows what copying them during the pause would cost at least. It runs in this process just
//! before each checkpoint, between two contiguous buffers: once into resident memory, and once into memory that the system must
//! first provide.

use std::hint::black_box;
use std::ptr::null_mut;
use std::time::{Duration, Instant};

use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous, munmap};
use serde_json::json;

use super::local::LocalNode;
use super::touch;
use crate::harness::{Failure, PATIENCE, Report, median, percentile, thousands, us_since};

const STATE_BYTES: u64 = 256;

pub async fn run(quick: bool, report: &mut Report) -> Result<(), Failure> {
    report.section(
        "The pause for a checkpoint",
        "Times are in µs, and ratios are of medians. The states are copied after the pause. Budget: 10 ms at any size.",
    );
    let (mut rows, mut raw) = (Vec::new(), Vec::new());
    let sizes: &[u64] = if quick { &[1_000] } else { &[100_000, 1_000_000] };
    for cells in sizes {
        // Checkpoints are made here and at no other time.
        let here = LocalNode::start(|config| {
            config.checkpoints.interval = Duration::from_secs(3_600);
            // The retained bytes must not trigger one either.
            config.checkpoints.retained_bytes = 8 << 30;
        })
        .await?;
        touch(&here.client, *cells, 1).await?;
        let router = here.node.router().clone();
        here.device().checkpoint(&*router).await?;
        for (percent, step) in [(1, 100), (10, 10), (100, 1)] {
            let changed = (cells / step * STATE_BYTES) as usize;
            let times = if quick { 3 } else { ((2 << 30) / changed).clamp(5, 100) };
            let from = vec![7u8; changed];
            let mut to = vec![1u8; changed];
            let (mut pauses, mut warm, mut fresh) = (Vec::new(), Vec::new(), Vec::new());
            let (mut bytes, mut took) = (0, Vec::new());
            for _ in 0..times {
                touch(&here.client, *cells, step).await?;
                let began = Instant::now();
                to.copy_from_slice(black_box(&from));
                black_box(&mut to);
                warm.push(us_since(began));
                fresh.push(copy_to_fresh(&from)?);
                here.device().checkpoint(&*router).await?;
                let made = here.device().status().checkpoints.ok_or("the device makes no checkpoints")?;
                pauses.push(made.pause_us as f64);
                took.push(made.took_us as f64);
                bytes = made.bytes;
            }
            let times_us = [(&pauses, 0.5), (&pauses, 0.99), (&pauses, 1.0), (&warm, 0.5), (&fresh, 0.5), (&took, 0.5)];
            let mut row = vec![thousands(*cells), format!("{percent} %"), times.to_string(), thousands(bytes)];
            row.extend(times_us.map(|(samples, part)| format!("{:.0}", percentile(samples, part))));
            row.extend([&warm, &fresh].map(|copies| format!("{:.3}", median(&pauses) / median(copies))));
            rows.push(row);
            raw.push(json!({
                "cells": cells, "changed_percent": percent, "bytes": bytes, "pauses_us": pauses, "warm_us": warm,
                "fresh_us": fresh, "until_durable_us": took,
            }));
        }
        tokio::time::timeout(PATIENCE, here.end()).await??;
    }
    let head = "cells|changed|times|bytes|pause p50|p99|longest|memcpy warm|memcpy fresh|until durable|× warm|× fresh";
    report.table(&head.split('|').collect::<Vec<_>>(), &rows);
    report.raw("pause", json!(raw));
    Ok(())
}

/// Times a copy of these bytes into freshly mapped memory, in microseconds.
fn copy_to_fresh(from: &[u8]) -> Result<f64, Failure> {
    let began = Instant::now();
    // SAFETY: it is a new mapping of the same size, which nothing else refers to, and it is unmapped at the end.
    unsafe {
        let to = mmap_anonymous(null_mut(), from.len(), ProtFlags::READ | ProtFlags::WRITE, MapFlags::PRIVATE)?;
        to.cast::<u8>().copy_from_nonoverlapping(from.as_ptr(), from.len());
        black_box(to);
        let took = us_since(began);
        munmap(to, from.len())?;
        Ok(took)
    }
}
