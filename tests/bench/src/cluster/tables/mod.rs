//! Tables of actors: their speed beside PostgreSQL, how they scale, their effect on other clients, and imports and deletions.

mod accounts;
pub mod memory;
mod others;
mod postgres;

use std::time::{Duration, Instant};

use ringhold::client::Client;
use serde_json::json;
use tokio::runtime::Handle;
use tokio::task::{block_in_place, spawn_blocking};
use tokio::time::sleep;

use crate::harness::{Cluster, Failure, Report, grouped, median, ms_since, percentile, spread};
use accounts::{Query, Tally};
use memory::Footprint;
use others::Others;
use postgres::Postgres;

const METHOD: &str = "\
Three nodes, each with one CPU device of one worker and a third of the accounts, which have 64 bytes of state and do not change. A read \
lasts from `client.snapshot()` until the last batch is made into `columns()`. The number of rows and the sum of one column are checked \
each time. Figures are medians of alternating turns, with their range.";
const BESIDE_POSTGRES: &str = "\
PostgreSQL has the same rows in one table without an index, frozen and in its buffers. A connected `psql` passes `COPY … TO STDOUT \
(FORMAT binary)` to the bench, over loopback and without TLS; the bench counts the rows and builds no columns. Both have read once before.";
const GROWTH: &str = "\
A second cluster has ten times the accounts. Each read has a new client process, so its time includes connecting to two of the nodes. \
*Growth* is the peak of resident memory above what it was before the read: for the client, and for \
a node with its device host. A node may reuse memory that it has freed, so *peak* is all that its own process had.";
const OTHERS: &str = "\
Another client asks 1,000 actors of another type in turn, 1,000 times a second, without waiting for answers. Each ask changes its actor.";

/// The sizes of a run.
#[derive(Clone, Copy)]
struct Plan {
    accounts: u64,
    turns: usize,
    /// How long asks are timed in a turn.
    span: Duration,
}

pub async fn run(quick: bool, report: &mut Report) -> Result<(), Failure> {
    report.section("Tables", METHOD);
    let plan = match quick {
        true => Plan { accounts: 2_000, turns: 1, span: Duration::from_millis(100) },
        false => Plan { accounts: 1_000_000, turns: 5, span: Duration::from_secs(5) },
    };
    let (large, committed) = (later(plan.accounts * 10, false, quick), later(plan.accounts, true, quick));
    let fast = accounts::cluster(plan.accounts, false, quick).await?;
    let measured = async {
        beside_postgres(&fast, plan, report).await?;
        growth(&fast, large.await?, plan, report).await?;
        report.say(&format!("### Asks of others\n\n{OTHERS}\n"));
        asks_of_others(&fast, "fast", plan, report).await?;
        let committed = committed.await?;
        asks_of_others(&committed, "committed", plan, report).await.map_err(|why| committed.with_logs(why))?;
        drop(committed);
        edits(&fast, plan, report).await
    };
    measured.await.map_err(|why| fast.with_logs(why))
}

/// Starts a cluster when it is awaited, so that it disturbs no earlier measurement. A quick run starts it at once, which saves seconds.
fn later(accounts: u64, committed: bool, quick: bool) -> impl Future<Output = Result<Cluster, Failure>> {
    let start =
        move || spawn_blocking(move || Handle::current().block_on(accounts::cluster(accounts, committed, quick)));
    let started = quick.then(start);
    async move { started.unwrap_or_else(start).await? }
}

async fn beside_postgres(cluster: &Cluster, plan: Plan, report: &mut Report) -> Result<(), Failure> {
    report.say(&format!("### {} actors, beside PostgreSQL\n\n{BESIDE_POSTGRES}\n", grouped(plan.accounts as f64, 0)));
    let start = |programs: std::path::PathBuf| block_in_place(|| Postgres::start(&programs, plan.accounts));
    let mut peer = super::postgres::installed().map(start).transpose()?;
    if peer.is_none() {
        report.say(&format!(
            "skipped: PostgreSQL: {} contains no server. Debian's package is `postgresql`.\n",
            super::postgres::VERSIONS
        ));
    }
    let client = cluster.client(&[0, 1, 2]).await?;
    let (mut rows, mut medians) = (Vec::new(), Vec::new());
    for (query, filter) in [(Query::All, None), (Query::One, Some(accounts::ONE))] {
        let (expected, mut ours, mut theirs) = (query.expected(plan.accounts), Vec::new(), Vec::new());
        for _ in 0..=plan.turns {
            if let Some(peer) = &mut peer {
                let began = Instant::now();
                block_in_place(|| peer.read(filter))?.check(expected)?;
                theirs.push(ms_since(began));
            }
            let began = Instant::now();
            query.read(&client).await?.check(expected)?;
            ours.push(ms_since(began));
        }
        // The first turn is the warm-up.
        let (first, ours, theirs) = (ours[0], &ours[1..], theirs.get(1..));
        let skipped = || "skipped".to_string();
        rows.push(vec![
            query.name().into(),
            grouped(first, 0),
            spread(ours, 0),
            theirs.map_or_else(skipped, |ms| spread(ms, 0)),
        ]);
        report.raw(
            &format!("tables_{query:?}").to_lowercase(),
            json!({ "first_ms": first, "ms": ours, "postgres_ms": theirs }),
        );
        medians.push((median(ours), theirs.map(median)));
    }
    let theirs = format!("PostgreSQL {}, ms", peer.as_ref().map_or("", |peer| &peer.version));
    report.table(&["read", "Ringhold's first, ms", "Ringhold, ms", &theirs], &rows);
    let ((all, peers), (one, _)) = (medians[0], medians[1]);
    report.budget(Query::All.name(), "1,000 ms", &format!("{all:.0} ms"), all <= 1_000.0);
    if let Some(peers) = peers {
        report.budget("its time over PostgreSQL's", "below 1", &format!("{:.2}", all / peers), all < peers);
    }
    report.budget(Query::One.name(), "300 ms", &format!("{one:.0} ms"), one <= 300.0);
    Ok(())
}

async fn growth(small: &Cluster, large: Cluster, plan: Plan, report: &mut Report) -> Result<(), Failure> {
    report.say(&format!("\n### Ten times the actors\n\n{GROWTH}\n"));
    let (mut rows, mut ratios, mut raw) = (Vec::new(), Vec::new(), Vec::new());
    for query in [Query::All, Query::Top] {
        let mut sizes = [(small, plan.accounts), (&large, plan.accounts * 10)]
            .map(|(cluster, accounts)| (cluster, accounts, query.expected(accounts), Vec::new()));
        for _ in 0..plan.turns {
            for (cluster, _, expected, reads) in &mut sizes {
                let read = memory::measure(cluster, query).await.map_err(|why| cluster.with_logs(why))?;
                read.tally.check(*expected)?;
                reads.push(read);
            }
        }
        let [small_ms, large_ms] = sizes.map(|(_, accounts, _, reads)| {
            let ms: Vec<f64> = reads.iter().map(|read| read.ms).collect();
            let mib = |of: fn(&Footprint) -> f64| spread(&reads.iter().map(of).collect::<Vec<_>>(), 1);
            rows.push(vec![
                query.name().into(),
                grouped(accounts as f64, 0),
                spread(&ms, 0),
                mib(|read| read.client_growth_mib),
                mib(|read| read.node_growth_mib),
                mib(|read| read.node_peak_mib),
            ]);
            raw.push(json!({ "query": query, "actors": accounts, "reads": reads }));
            median(&ms)
        });
        ratios.push((query, large_ms / small_ms));
    }
    report.table(&["read", "actors", "ms", "client's growth, MiB", "node's growth, MiB", "node's peak, MiB"], &rows);
    for (query, ratio) in ratios {
        report.budget(query.name(), "10 ×", &format!("{ratio:.1} × the time"), ratio <= 10.0);
    }
    report.say("");
    report.raw("tables_growth", json!(raw));
    Ok(())
}

async fn asks_of_others(cluster: &Cluster, grade: &str, plan: Plan, report: &mut Report) -> Result<(), Failure> {
    let (client, others) = (cluster.client(&[0, 1, 2]).await?, Others::connect(cluster).await?);
    let ways = [
        ("no tables", None),
        ("whole tables, back to back", Some((Query::All, Duration::ZERO))),
        ("a filter, once a second", Some((Query::One, plan.span.min(Duration::from_secs(1))))),
    ];
    // For each way and turn: p50, p99, the longest ask, and the number of tables.
    let mut figures = ways.map(|_| <[Vec<f64>; 4]>::default());
    for _ in 0..plan.turns {
        for ((_, reads), figures) in ways.iter().zip(&mut figures) {
            let reads = reads.map(|(query, every)| (query, query.expected(plan.accounts), every));
            let (tables, asks) = others.during(read_for(&client, reads, plan.span)).await?;
            let turn = [percentile(&asks, 0.5), percentile(&asks, 0.99), percentile(&asks, 1.0), f64::from(tables)];
            figures.iter_mut().zip(turn).for_each(|(all, figure)| all.push(figure));
        }
    }
    let (mut rows, mut raw) = (Vec::new(), Vec::new());
    for ((name, _), [p50, p99, longest, tables]) in ways.iter().zip(&figures) {
        rows.push(vec![name.to_string(), spread(p50, 2), spread(p99, 2), spread(longest, 1), spread(tables, 0)]);
        raw.push(json!({ "beside": name, "p50_ms": p50, "p99_ms": p99, "longest_ms": longest, "tables": tables }));
    }
    report.table(&[&format!("`{grade}` asks beside"), "p50, ms", "p99, ms", "longest, ms", "tables in a turn"], &rows);
    for ((name, _), [_, p99, ..]) in ways.iter().zip(&figures).skip(1) {
        let ratio = median(p99) / median(&figures[0][1]);
        report.budget(&format!("p99 of `{grade}` asks beside {name}"), "1.1 ×", &format!("{ratio:.2} ×"), ratio <= 1.1);
    }
    report.say("");
    report.raw(&format!("tables_asks_{grade}"), json!(raw));
    Ok(())
}

/// Runs a query at an interval for `span`, or only waits. Returns how often it ran.
async fn read_for(client: &Client, reads: Option<(Query, Tally, Duration)>, span: Duration) -> Result<u32, Failure> {
    let Some((query, expected, every)) = reads else {
        sleep(span).await;
        return Ok(0);
    };
    let (began, mut tables) = (Instant::now(), 0);
    while began.elapsed() < span {
        query.read(client).await?.check(expected)?;
        tables += 1;
        sleep((every * tables).saturating_sub(began.elapsed())).await;
    }
    Ok(tables)
}

async fn edits(cluster: &Cluster, plan: Plan, report: &mut Report) -> Result<(), Failure> {
    report.say(
        "### Importing and deleting\n\nEach turn begins without accounts. The other client asks as above, `fast`.\n",
    );
    let (client, others) = (cluster.client(&[0, 1, 2]).await?, Others::connect(cluster).await?);
    let (mut left, tenth) = (plan.accounts, plan.accounts / 10);
    // Each has the times of the turns, and their longest asks.
    let (mut imports, mut deletions) = ((Vec::new(), Vec::new()), (Vec::new(), Vec::new()));
    for _ in 0..plan.turns {
        accounts::delete(&client, None, left).await?;
        let (ms, asks) = others.during(timed(accounts::import(&client, plan.accounts))).await?;
        imports.extend([(ms, percentile(&asks, 1.0))]);
        let (ms, asks) = others.during(timed(accounts::delete(&client, Some(accounts::TENTH), tenth))).await?;
        deletions.extend([(ms, percentile(&asks, 1.0))]);
        left = plan.accounts - tenth;
    }
    let mut rows = Vec::new();
    for (name, actors, (ms, longest)) in [("import", plan.accounts, imports), ("delete_where", tenth, deletions)] {
        rows.push(vec![format!("`{name}`"), grouped(actors as f64, 0), spread(&ms, 0), spread(&longest, 1)]);
        report.raw(&format!("tables_{name}"), json!({ "actors": actors, "ms": ms, "longest_ask_ms": longest }));
    }
    report.table(&["edit", "actors", "ms", "longest ask meanwhile, ms"], &rows);
    Ok(())
}

/// Returns how many milliseconds the work takes.
async fn timed(work: impl Future<Output = Result<(), Failure>>) -> Result<f64, Failure> {
    let began = Instant::now();
    work.await.map(|()| ms_since(began))
}
