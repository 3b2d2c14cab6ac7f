//! Paces client messages evenly over the time until the next checkpoint is durable. Otherwise clients would fill the
//! retention limit at once, and then be blocked for seconds.

use std::time::Duration;

use tokio::time::Instant;

/// The pacing state of one device.
#[derive(Default)]
pub(super) struct Pace {
    /// The number of bytes that may currently be retained.
    may_have: usize,
    looked: Option<Instant>,
    /// When the current checkpoint began, and a pessimistic estimate of a checkpoint's duration.
    began: Option<Instant>,
    takes: Duration,
}

/// The lower bound on the estimated remaining time of a checkpoint.
const LEFT_MIN: Duration = Duration::from_millis(50);
/// A blocked client retries at least this often.
const LOOKS: Duration = Duration::from_millis(20);
/// A frame of messages is admitted whole. Any excess over the allowance counts against it, up to this fraction of the
/// limit.
const EXCESS_PART: usize = 256;

impl Pace {
    /// Records that a checkpoint begins, and how long the previous one took.
    pub fn expect(&mut self, now: Instant, last_took: Duration) {
        self.takes = last_took.max(self.takes / 4 * 3);
        self.began = Some(now);
    }

    /// Records that the checkpoint is durable, or has failed.
    pub fn end(&mut self) {
        (self.may_have, self.began) = (0, None);
    }

    /// Estimates the time until the next checkpoint is durable. An overdue checkpoint is expected to need another half
    /// of the time that it has taken so far.
    fn left(&self, now: Instant) -> Duration {
        let passed = self.began.map_or(Duration::ZERO, |began| now.saturating_duration_since(began));
        self.takes.saturating_sub(passed).max(passed / 2).max(LEFT_MIN)
    }

    /// Returns whether more messages may be admitted while `bytes` of at most `most` are retained.
    #[inline]
    pub fn allows(&mut self, bytes: usize, most: usize, now: Instant) -> bool {
        // The first half of the limit is not paced. It covers the time until the next checkpoint begins.
        if bytes < self.may_have.max(most / 2) {
            return bytes < most;
        }
        let passed = self.looked.map_or(Duration::ZERO, |looked| now.saturating_duration_since(looked)).min(LOOKS);
        self.looked = Some(now);
        let more = most.saturating_sub(bytes) as f64 * passed.as_secs_f64() / self.left(now).as_secs_f64();
        self.may_have = self.may_have.max(bytes - bytes.min(most / EXCESS_PART)) + more as usize;
        bytes < self.may_have
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_send_evenly_until_the_checkpoint_is_there() {
        let (most, start, mut pace, mut bytes) = (100_000_000, Instant::now(), Pace::default(), 0);
        let mut run = |pace: &mut Pace, ms: std::ops::Range<u64>, frame| {
            for ms in ms {
                while pace.allows(bytes, most, start + Duration::from_millis(ms)) {
                    bytes += frame;
                }
            }
            bytes
        };
        assert_eq!(run(&mut pace, 0..1, 1_000), most / 2);
        pace.expect(start, Duration::from_secs(1));
        // Small frames, and large ones.
        let sent: Vec<usize> = (1..=8)
            .map(|part| run(&mut pace, part * 250 - 249..part * 250, if part % 2 == 0 { 1_000 } else { 200_000 }))
            .collect();
        assert!(sent.windows(2).all(|pair| pair[1] > pair[0] + most / 500), "it never comes to nothing: {sent:?}");
        assert!((58..65).contains(&(sent[0] / 1_000_000)) && (88..97).contains(&(sent[3] / 1_000_000)), "{sent:?}");
        pace.end();
        let later = start + Duration::from_secs(6);
        assert!(!pace.allows(most, most, later) && pace.allows(most / 2 - 1, most, later));
    }
}
