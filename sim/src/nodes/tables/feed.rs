//! A client that builds a mirror of an actor type from its change feed. It occasionally disconnects, and resumes from a
//! stored cursor.

use std::sync::Arc;
use std::time::Duration;

use ringhold::client::{Change, Changes, Client, Start, TableError, Untyped};
use ringhold_actor::id::Key;
use tokio::time::{Instant, sleep};

use super::rows::{Contents, Found, Kind, Release, difference, is_other_layout};
use super::{Shared, Taken, span};
use crate::nodes::LOOK;
use crate::random::{Random, Stream};

/// A mirror of an idle cluster must be complete within this simulated time.
const MIRROR_BUDGET: Duration = Duration::from_secs(30);
/// The pause after an error.
const AGAIN: Duration = Duration::from_millis(200);

/// The state built from a change feed.
pub struct Mirror {
    pub kind: Kind,
    /// If set, the feed has a filter: it leaves out actors whose count is in this range.
    gap: Option<(u32, u32)>,
    contents: Contents,
    pub heard: Vec<Heard>,
}

/// One change of one actor.
pub struct Heard {
    /// On the scale of `Moments`.
    pub at: u64,
    pub key: u64,
    /// `None` if the actor was deleted.
    pub row: Option<Found>,
}

/// The data that a program stores to resume later: the cursor as text, and the mirror at that point.
#[derive(Default)]
struct Stored {
    cursor: Option<String>,
    contents: Contents,
}

impl Stored {
    fn of(changes: &Changes<Untyped>, mirror: &Mirror) -> Stored {
        Stored { cursor: Some(changes.cursor().to_string()), contents: mirror.contents.clone() }
    }
}

impl Mirror {
    /// Makes an empty mirror of one of these types.
    pub fn new(kinds: &[Kind], random: &mut Random) -> Mirror {
        let gap = random.per_mille(300).then(|| (2, random.between(2, 20) as u32));
        Mirror { kind: random.pick(kinds), gap, contents: Contents::new(), heard: Vec::new() }
    }

    fn matches(&self, row: &Found) -> bool {
        self.gap.is_none_or(|(first, last)| row.count < first || row.count > last)
    }
}

/// Follows the changes of the mirror's type. Never returns.
pub async fn follow(shared: Arc<Shared>, client: Client) {
    let (world, kind) = (&shared.world, shared.mirror.lock().kind);
    let mut random = Random::new(world.seed, Stream::Tables, 2);
    let (mut stored, mut release) = (Stored::default(), Release::First);
    loop {
        shared.mirror.lock().contents = stored.contents.clone();
        let ended = match start(&shared, &client, kind, release, &stored).await {
            Ok(changes) => apply(&shared, changes, kind, &mut stored, &mut random).await,
            Err(error) => Err(error),
        };
        let Err(error) = ended else {
            world.trace.event(format_args!("the {kind:?} feed breaks off"));
            let pause_max = Duration::from_millis(random.pick(&[10, 300, 3_000]));
            sleep(span(&mut random, pause_max)).await;
            continue;
        };
        world.trace.event(format_args!("the {kind:?} feed failed: {error}"));
        if world.plan.upgrades && is_other_layout(&error) {
            release = release.other();
        } else {
            world.violation(format!("the {kind:?} feed did not go on by itself: {error}"));
        }
        sleep(AGAIN).await;
    }
}

async fn start(
    shared: &Shared,
    client: &Client,
    kind: Kind,
    release: Release,
    stored: &Stored,
) -> Result<Changes<Untyped>, TableError> {
    let mut feed = client.changes_of(&kind.schema(release));
    if let Some((first, last)) = shared.mirror.lock().gap {
        let count = kind.count_column(release);
        feed = feed.filter(format!("{count} < {first} or {count} > {last}")).unmatched();
    }
    let start = match &stored.cursor {
        Some(text) => Start::After(text.parse().expect("a cursor can be read from its text")),
        None => Start::Whole,
    };
    feed.start(start).await
}

/// Applies changes to the mirror until the next planned interruption.
async fn apply(
    shared: &Shared,
    mut changes: Changes<Untyped>,
    kind: Kind,
    stored: &mut Stored,
    random: &mut Random,
) -> Result<(), TableError> {
    let world = &shared.world;
    let breaks_per_mille = random.pick(&[5, 30, 100]);
    while world.is_calm() || !random.per_mille(breaks_per_mille) {
        let change = changes.next().await?;
        let (at, mirror) = (shared.now(), &mut *shared.mirror.lock());
        match change {
            Change::Rows(rows) => {
                for (key, row) in kind.decode(&rows) {
                    world.trace.event(format_args!("the feed has {kind:?} {key} with count {}", row.count));
                    world.figures.lock().changes += 1;
                    if !mirror.matches(&row) {
                        world.violation(format!("a feed has {kind:?} {key}, which its filter leaves out"));
                    }
                    mirror.heard.push(Heard { at, key, row: Some(row.clone()) });
                    mirror.contents.insert(key, row);
                }
            }
            Change::Deleted(keys) => {
                world.trace.event(format_args!("the {kind:?} feed deletes {keys:?}"));
                for Key(key) in keys {
                    mirror.heard.push(Heard { at, key, row: None });
                    mirror.contents.remove(&key);
                }
            }
            Change::Unmatched(keys) => mirror.contents.retain(|key, _| !keys.contains(&Key(*key))),
            Change::Reset(shards) => {
                world.trace.event(format_args!("the {kind:?} feed resets {} ranges of shards", shards.ranges().len()));
                mirror.contents.retain(|key, _| !shards.has(Key(*key)));
            }
            Change::Progress => *stored = Stored::of(&changes, mirror),
            Change::Behind(lacking) => {
                world.trace.event(format_args!("the {kind:?} feed is behind on {}: {}", lacking.device, lacking.why));
            }
        }
    }
    // A program may also store the changes that it has applied since the last `Progress`.
    if random.per_mille(500) {
        *stored = Stored::of(&changes, &shared.mirror.lock());
    }
    Ok(())
}

/// Waits until a mirror equals the last table.
pub async fn await_mirror(shared: &Shared, last: &Taken) {
    let (mirror, since) = (&shared.mirror, Instant::now());
    let kind = mirror.lock().kind;
    let mut wanted = last.tables[&kind].clone();
    wanted.retain(|_, row| mirror.lock().matches(row));
    while mirror.lock().contents != wanted {
        if since.elapsed() > MIRROR_BUDGET {
            let differs = difference(&mirror.lock().contents, &wanted);
            return shared.world.violation(format!("the {kind:?} mirror differs from the last table: {differs}"));
        }
        sleep(LOOK).await;
    }
}
