//! Cards are actors that receive no messages. A client imports, replaces and deletes them, one deck at a time.
//!
//! Cards are spread over many shards, so a table that misses a shard also misses some cards.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ringhold::Registry;
use ringhold::client::{Client, EditError, Edited, Existing, ImportOptions, Row};
use ringhold_actor::actor::Actor;
use ringhold_actor::id::Key;
use ringhold_actor::plain::Plain;
use tokio::time::{Instant, sleep};

use super::{Shared, span};
use crate::nodes::{ADMIN_PATIENCE, SETTLE_BUDGET};
use crate::random::{Random, Stream};

/// How many cards a deck has, and how many decks there are.
pub const DECK: u64 = 24;
pub const DECKS: u64 = 6;
/// The longest pause between two edits.
const PAUSE_MAX: Duration = Duration::from_millis(800);
/// The pause before a failed edit is retried.
const AGAIN: Duration = Duration::from_millis(200);

/// Stores its deck, and how often it was imported.
#[ringhold::actor]
pub mod card {
    pub struct State {
        pub deck: u32,
        pub count: u32,
    }

    pub enum Message {
        Count,
    }

    pub enum Reply {
        Count { count: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Count => ctx.reply(Reply::Count { count: state.count }),
        }
    }
}

pub fn register(registry: &mut Registry) {
    registry.register_fast::<card::Actor>().expect("it has a name of its own");
}

/// The `count` field of a deck's cards after each of its edits: they are created, replaced, deleted and created again.
const STAGES: [Option<u32>; 4] = [Some(1), Some(2), None, Some(3)];

/// The edits of each deck, in the order of [`STAGES`].
#[derive(Default)]
pub struct Edits([Vec<Edit>; DECKS as usize]);

/// When an edit began and was acknowledged, on the scale of `Moments`.
struct Edit {
    began: u64,
    acknowledged: Option<u64>,
    /// An attempt has failed. It may still take effect at any time, so the deck gets no further edits.
    was_repeated: bool,
}

impl Edits {
    /// Returns the counts that a card may have at some time between `from` and `to`. `None` means that the card does
    /// not exist.
    pub fn possible(&self, key: u64, from: u64, to: u64) -> Vec<Option<u32>> {
        let edits = self.0.get((key / DECK) as usize).map_or(&[][..], Vec::as_slice);
        let done = edits.iter().filter(|edit| edit.acknowledged.is_some_and(|at| at < from)).count();
        let begun = edits.iter().filter(|edit| edit.began < to).count();
        (done..=begun).map(|edits| edits.checked_sub(1).and_then(|last| STAGES[last])).collect()
    }

    /// Returns whether a card's deletion began before this moment.
    pub fn deletes(&self, key: u64, before: u64) -> bool {
        self.possible(key, 0, before)[1..].contains(&None)
    }
}

/// Returns the state of a card with this count.
pub fn state(key: u64, count: u32) -> Vec<u8> {
    card::State { deck: (key / DECK) as u32, count }.to_bytes()
}

/// Edits one deck after another, and retries each edit until it is acknowledged.
pub async fn keep_editing(shared: Arc<Shared>, client: Client) {
    let world = &shared.world;
    let mut random = Random::new(world.seed, Stream::Tables, 1);
    while !shared.stops.load(Relaxed) {
        sleep(span(&mut random, PAUSE_MAX)).await;
        let deck = random.below(DECKS);
        let stage = {
            let edits = &mut shared.edits.lock().0[deck as usize];
            if edits.len() == STAGES.len() || edits.iter().any(|edit| edit.was_repeated) {
                continue;
            }
            edits.push(Edit { began: shared.now(), acknowledged: None, was_repeated: false });
            edits.len() - 1
        };
        let (mut was_repeated, mut calm_since) = (false, None);
        let edited = loop {
            let edited = edit(&client, deck, STAGES[stage]).await;
            world.trace.event(format_args!("edit {stage} of deck {deck} came to {edited:?}"));
            match edited {
                Ok(edited) => break edited,
                Err(error) if calm_since.is_some_and(|since: Instant| since.elapsed() > SETTLE_BUDGET) => {
                    return world.violation(format!("an edit still fails long after the last mishap: {error}"));
                }
                Err(_) => was_repeated = true,
            }
            calm_since = calm_since.or(world.is_calm().then(Instant::now));
            sleep(AGAIN).await;
        };
        if edited.created + edited.replaced + edited.kept + edited.deleted > DECK {
            world.violation(format!("edit {stage} of a deck of {DECK} cards reports {edited:?}"));
        }
        world.figures.lock().edits += 1;
        let edit = &mut shared.edits.lock().0[deck as usize][stage];
        (edit.acknowledged, edit.was_repeated) = (Some(shared.now()), was_repeated);
    }
}

/// Imports a deck's cards with this count, or deletes them.
async fn edit(client: &Client, deck: u64, count: Option<u32>) -> Result<Edited, EditError> {
    let schema = card::Actor::schema();
    let Some(count) = count else {
        return client.delete_where(&schema, Some(&format!("deck = {deck}")), None, ADMIN_PATIENCE).await;
    };
    let source = "the simulator".into();
    let options = ImportOptions { tenant: None, existing: Existing::Replace, source, limit: ADMIN_PATIENCE };
    let mut import = client.import(&schema, options);
    for key in deck * DECK..(deck + 1) * DECK {
        import.push(Row { key: Key(key), handled: u64::from(count), faults: 0, state: &state(key, count) }).await?;
    }
    import.finish().await
}
