//! Chooses the accounts of requests, and tracks the balances that must result.

use std::cell::{Cell, RefCell};

use ringhold_actor::trial::Random;

use crate::harness::Failure;

/// The skew of transfers. Among a million accounts, the first is chosen 12 % of the time.
pub const ZIPF_EXPONENT: f64 = 1.1;

pub struct Ledger {
    balances: Vec<Cell<i64>>,
    /// The running sum of the accounts' Zipf weights.
    cumulative_weights: Vec<f64>,
    random: RefCell<Random>,
}

impl Ledger {
    /// Returns a ledger in which each account has one cent.
    pub fn new(accounts: u64) -> Ledger {
        let mut sum = 0.0;
        let cumulative_weights = (1..=accounts).map(|rank| {
            sum += (rank as f64).powf(-ZIPF_EXPONENT);
            sum
        });
        Ledger {
            balances: vec![Cell::new(1); accounts as usize],
            cumulative_weights: cumulative_weights.collect(),
            random: RefCell::new(Random(0)),
        }
    }

    pub fn accounts(&self) -> u64 {
        self.balances.len() as u64
    }

    /// Records a deposit into a uniformly chosen account, and returns the account.
    pub fn next_deposit(&self) -> u64 {
        let key = self.random.borrow_mut().bits() % self.accounts();
        self.add(key, 1);
        key
    }

    /// Records a transfer between two different accounts, and returns the debited and the credited account.
    pub fn next_transfer(&self) -> (u64, u64) {
        let (from, to) = (self.next_skewed(), self.next_skewed());
        let to = if to == from { (to + 1) % self.accounts() } else { to };
        self.add(from, -1);
        self.add(to, 1);
        (from, to)
    }

    pub fn check(&self, key: u64, balance: i64) -> Result<(), Failure> {
        let expected = self.balances.get(key as usize).ok_or_else(|| format!("account {key} was never opened"))?.get();
        if balance != expected {
            return Err(format!("account {key} has the balance {balance} instead of {expected}").into());
        }
        Ok(())
    }

    fn add(&self, key: u64, cents: i64) {
        let balance = &self.balances[key as usize];
        balance.set(balance.get() + cents);
    }

    fn next_skewed(&self) -> u64 {
        let total = self.cumulative_weights[self.cumulative_weights.len() - 1];
        let point = self.random.borrow_mut().bits() as f64 / u64::MAX as f64 * total;
        self.cumulative_weights.partition_point(|sum| *sum < point) as u64
    }
}
