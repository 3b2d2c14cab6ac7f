//! Clients that send rounds of messages. A round has one message for every cell in a client's range, and guests that come and go.
//!
//! Of every 48 messages, 24 go from a client to a cell, and 21 from a cell on to its neighbour. One creates a guest, one stops
//! it, and one goes from the guest to a tally.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use ringhold::Key;
use ringhold::client::Client;
use tokio::task::JoinSet;

use super::actors::{cell, guest, tally};
use super::plain::{CELLS_A_GUEST, Cells, Differences, MESSAGES_A_ROUND, REGISTERS, guests, passes, value};
use crate::harness::{Failure, join_all};

/// Clients that send at the same time, each to a part of the cells.
pub const CLIENTS: u64 = 4;
/// Each client's asks in flight while the states are compared.
const ASKS: usize = 4096;
/// The number of cells after which a client checks the time and yields.
const STRETCH: u64 = 512;
/// The strides between consecutive cells in a round, which are primes. The first round creates the cells in order, so no later
/// round visits them in their order in memory.
const STRIDES: [u64; 5] = [15_485_863, 32_452_843, 49_979_687, 67_867_967, 86_028_121];

/// When a client stops, always at the end of a round.
#[derive(Clone)]
pub enum Until {
    Rounds(u64),
    Stopped(Arc<AtomicBool>),
}

impl Until {
    fn is_over(&self, rounds: u64) -> bool {
        match self {
            Until::Rounds(all) => rounds >= *all,
            Until::Stopped(stopped) => stopped.load(Relaxed),
        }
    }
}

/// The cells and the number of rounds that a client has covered.
#[derive(Clone, Debug)]
pub struct Sent {
    pub cells: Range<u64>,
    pub rounds: u64,
}

impl Sent {
    pub fn messages(&self) -> u64 {
        (self.cells.end - self.cells.start) * self.rounds * MESSAGES_A_ROUND
    }
}

/// Sends rounds to `cells` cells, with one client for each part of them, until all clients stop. `rate` is the target for
/// messages per second over all clients, which may not be reached.
pub async fn send(clients: Vec<Client>, cells: u64, rate: Option<u64>, until: Until) -> Result<Vec<Sent>, Failure> {
    let count = clients.len() as u64;
    let mut sending = JoinSet::new();
    for (part, client) in (0..).zip(clients) {
        let range = cells * part / count..cells * (part + 1) / count;
        let pace = rate.map(|rate| count as f64 / rate as f64);
        sending.spawn(send_part(client, range, cells, pace, until.clone()));
    }
    let mut sent = join_all(sending).await?;
    sent.sort_by_key(|sent| sent.cells.start);
    Ok(sent)
}

/// Sends one client's part. `pace` is the time per message, in seconds.
async fn send_part(
    client: Client,
    cells: Range<u64>,
    all: u64,
    pace: Option<f64>,
    until: Until,
) -> Result<Sent, Failure> {
    let (began, length) = (Instant::now(), cells.end - cells.start);
    let mut round = 0;
    while !until.is_over(round) {
        let stride = if round == 0 { 1 } else { STRIDES[round as usize % STRIDES.len()] % length };
        let mut place = 0;
        for number in 0..length {
            if number % STRETCH == 0 {
                // Once it has to stop, it sends the rest of the round as fast as possible.
                let due = pace
                    .filter(|_| !until.is_over(round))
                    .map(|pace| pace * ((round * length + number) * MESSAGES_A_ROUND) as f64);
                match due.map(|due| due - began.elapsed().as_secs_f64()) {
                    Some(early) if early > 1e-3 => tokio::time::sleep(Duration::from_secs_f64(early)).await,
                    _ => tokio::task::yield_now().await,
                }
            }
            send_to(&client, cells.start + place, all, round).await?;
            place = (place + stride) % length;
        }
        round += 1;
    }
    client.flush().await?;
    Ok(Sent { cells, rounds: round })
}

/// Sends a round's messages for one cell.
#[inline]
async fn send_to(client: &Client, key: u64, all: u64, round: u64) -> Result<(), Failure> {
    let value = value(round);
    let told = value.wrapping_add(key);
    let message = match passes(key, round) {
        true => cell::Message::Pass { value: told, to: (key + 1) % all },
        false => cell::Message::Add { value: told },
    };
    client.tell(Key(key), message).await?;
    if key.is_multiple_of(CELLS_A_GUEST) {
        let number = key / CELLS_A_GUEST;
        client.tell(Key(number), guest::Message::Arrive { value: value.wrapping_add(number) }).await?;
        client.tell(Key(number), guest::Message::Leave { tally: number % REGISTERS }).await?;
    }
    Ok(())
}

/// Asks every cell and every tally of guests for its state, and compares it with the expected result of the rounds.
pub async fn compare(clients: Vec<Client>, sent: &[Sent]) -> Result<Differences, Failure> {
    let expected: Arc<Vec<(Range<u64>, Cells)>> =
        Arc::new(sent.iter().map(|sent| (sent.cells.clone(), Cells::after(sent.rounds))).collect());
    let first = clients[0].clone();
    let mut comparing = JoinSet::new();
    for (part, client) in clients.into_iter().enumerate().take(sent.len()) {
        comparing.spawn(compare_part(client, expected.clone(), part));
    }
    let mut differences = compare_guests(&first, sent).await?;
    join_all(comparing).await?.into_iter().for_each(|part| differences += part);
    Ok(differences)
}

async fn compare_part(
    client: Client,
    expected: Arc<Vec<(Range<u64>, Cells)>>,
    part: usize,
) -> Result<Differences, Failure> {
    let (cells, own) = &expected[part];
    // The predecessor of the first cell belongs to the previous part.
    let (before, other) = &expected[(part + expected.len() - 1) % expected.len()];
    let mut differences = Differences::default();
    let mut asks = client.asks(cells.clone().map(|key| (Key(key), cell::Message::Read)), ASKS);
    while let Some((Key(key), answer)) = asks.next().await {
        let cell::Reply::Is { told, passed, recent } = answer?;
        let should = own.told(key);
        let should_pass = if key == cells.start { other.passed_by(before.end - 1) } else { own.passed_by(key - 1) };
        let equal = told.hash == should.hash && passed.hash == should_pass.hash && recent == own.recent(key);
        differences.compare(&[(told.count, should.count), (passed.count, should_pass.count)], equal);
    }
    Ok(differences)
}

/// Compares the tallies to which guests have reported their values.
async fn compare_guests(client: &Client, sent: &[Sent]) -> Result<Differences, Failure> {
    let mut expected = vec![(0u64, 0u64); REGISTERS as usize];
    for sent in sent {
        let values = (0..sent.rounds).map(value).fold(0, u64::wrapping_add);
        for number in guests(&sent.cells) {
            let (count, sum) = &mut expected[(number % REGISTERS) as usize];
            *count += sent.rounds;
            *sum = sum.wrapping_add(values).wrapping_add(number.wrapping_mul(sent.rounds));
        }
    }
    let mut differences = Differences::default();
    let mut asks = client.asks((0..REGISTERS).map(|key| (Key(key), tally::Message::Read)), ASKS);
    while let Some((Key(key), answer)) = asks.next().await {
        let tally::Reply::Is { count, sum } = answer?;
        let (should, should_sum) = expected[key as usize];
        differences.compare(&[(count, should)], sum == should_sum);
    }
    Ok(differences)
}
