//! The text with which any client can acknowledge a batch of [events](super::events).

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};
use ringhold_actor::id::SHARDS;

use super::events::{Claim, Position};
use super::{decode, encode};

/// The size of the checksum at the start of a receipt. A damaged receipt could otherwise acknowledge undelivered events.
const CHECK_BYTES: usize = 6;
const LENGTH_BYTES: usize = 4;

/// The positions after a batch, and the instance that has received it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The id of the cluster that has issued the claim.
    pub home: String,
    pub claim: Claim,
    pub positions: Vec<Position>,
}

/// The home, the claim, the lowest number, and each shard with its number's distance from that.
type Encoded = (String, Claim, u64, Vec<(u16, u64)>);

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lowest = self.positions.iter().map(|position| position.number).min().unwrap_or(0);
        let distances = self.positions.iter().map(|position| (position.shard, position.number - lowest)).collect();
        let value: Encoded = (self.home.clone(), self.claim, lowest, distances);
        let bytes = &encode(&value).map_err(|_| fmt::Error)?[LENGTH_BYTES..];
        f.write_str(&URL_SAFE_NO_PAD.encode([&digest(&SHA256, bytes).as_ref()[..CHECK_BYTES], bytes].concat()))
    }
}

impl FromStr for Receipt {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Receipt, &'static str> {
        parse(text).ok_or("invalid receipt: pass the whole `receipt` of a batch, unchanged")
    }
}

fn parse(text: &str) -> Option<Receipt> {
    let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
    let (check, bytes) = bytes.split_at_checked(CHECK_BYTES)?;
    if !digest(&SHA256, bytes).as_ref().starts_with(check) {
        return None;
    }
    let (home, claim, lowest, distances): Encoded = decode(bytes).ok()?;
    let position = |(shard, distance)| {
        (usize::from(shard) < SHARDS).then_some(Position { shard, number: lowest.checked_add(distance)? })
    };
    let positions: Vec<Position> = distances.into_iter().map(position).collect::<Option<_>>()?;
    (positions.len() <= SHARDS).then_some(Receipt { home, claim, positions })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn receipt(shards: &[u16]) -> Receipt {
        let positions = shards.iter().map(|&shard| Position { shard, number: (1 << 48) + u64::from(shard) }).collect();
        Receipt { home: "home".into(), claim: Claim { consumer: 1, epoch: 2 }, positions }
    }

    #[test]
    fn a_receipt_is_read_whole_or_not_at_all() {
        let text = receipt(&[7, 4_095]).to_string();
        assert_eq!(text.parse(), Ok(receipt(&[7, 4_095])));
        for at in 0..text.len() {
            let other = if &text[at..=at] == "A" { "B" } else { "A" };
            assert!([&text[..at], other, &text[at + 1..]].concat().parse::<Receipt>().is_err(), "{at}");
            assert!(text[..at].parse::<Receipt>().is_err(), "{at}");
        }
        assert!(receipt(&[4_096]).to_string().parse::<Receipt>().is_err());
    }
}
