//! A second read of a snapshot, with filter, sort and limit. It must agree with the first read, which had all rows.

use std::cmp::Reverse;

use ringhold::client::{Snapshot, Table, TableError, Untyped};

use super::rows::{Contents, Found, Kind, Release, brief};
use crate::random::Random;

#[derive(Clone, Copy, Debug)]
pub struct Query {
    filter: Option<Condition>,
    sort: Option<Direction>,
    limit: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
enum Condition {
    CountAtLeast(u32),
    CountBelowOrKey(u32, u64),
    HandledAtMost(u32),
}

#[derive(Clone, Copy, Debug)]
enum Direction {
    Ascending,
    Descending,
}

impl Condition {
    fn text(self, count: &str) -> String {
        match self {
            Condition::CountAtLeast(least) => format!("{count} >= {least}"),
            Condition::CountBelowOrKey(bound, key) => format!("{count} < {bound} or _key = {key}"),
            Condition::HandledAtMost(most) => format!("not (_handled > {most})"),
        }
    }

    fn holds(self, key: u64, row: &Found) -> bool {
        match self {
            Condition::CountAtLeast(least) => row.count >= least,
            Condition::CountBelowOrKey(bound, wanted) => row.count < bound || key == wanted,
            Condition::HandledAtMost(most) => row.handled <= u64::from(most),
        }
    }
}

/// Reads all rows that a table yields, in order.
pub async fn read(table: &Table<Untyped>, kind: Kind) -> Result<Vec<(u64, Found)>, TableError> {
    let (mut batches, mut rows) = (table.batches()?, Vec::new());
    while let Some(batch) = batches.next().await? {
        rows.extend(kind.decode(&batch));
    }
    Ok(rows)
}

impl Query {
    /// Draws a query whose bounds lie among the values of this table.
    pub fn draw(r: &mut Random, whole: &Contents) -> Query {
        let mut counts: Vec<u32> = whole.values().map(|row| row.count).collect();
        counts.push(0);
        let bound = r.pick(&counts);
        let filters =
            [Condition::CountAtLeast(bound), Condition::CountBelowOrKey(bound, 1), Condition::HandledAtMost(bound)];
        Query {
            filter: r.per_mille(600).then(|| r.pick(&filters)),
            sort: r.per_mille(500).then(|| r.pick(&[Direction::Ascending, Direction::Descending])),
            limit: r.per_mille(400).then(|| r.between(1, counts.len() as u64)),
        }
    }

    /// Reads and counts the rows, and describes any mismatch with the first read.
    pub async fn compare(
        self,
        snapshot: &Snapshot,
        kind: Kind,
        release: Release,
        whole: &Contents,
    ) -> Result<Option<String>, TableError> {
        let table = self.apply(snapshot.table_of(&kind.schema(release)), kind.count_column(release));
        let (mut rows, counted) = (read(&table, kind).await?, table.count().await?);
        let mut matching: Vec<(u64, Found)> = whole.clone().into_iter().collect();
        matching.retain(|(key, row)| self.filter.is_none_or(|filter| filter.holds(*key, row)));
        if counted != matching.len() as u64 {
            return Ok(Some(format!("{self:?} counts {counted} of {}", brief(whole))));
        }
        let length = self.limit.unwrap_or(u64::MAX).min(counted) as usize;
        match self.sort {
            Some(Direction::Ascending) => matching.sort_by_key(|(key, row)| (row.count, *key)),
            Some(Direction::Descending) => matching.sort_by_key(|(key, row)| (Reverse(row.count), *key)),
            // Without a sort, the order is unspecified, and so are the rows that a limit keeps.
            None => {
                rows.sort_by_key(|(key, _)| *key);
                matching.retain(|(key, _)| rows.iter().any(|(found, _)| found == key));
            }
        }
        matching.truncate(length);
        let agrees = rows.len() == length && rows == matching;
        Ok((!agrees).then(|| {
            format!("{self:?} yields {} of {}", brief(rows.iter().map(|(key, row)| (key, row))), brief(whole))
        }))
    }

    fn apply(self, mut table: Table<Untyped>, count: &str) -> Table<Untyped> {
        if let Some(filter) = self.filter {
            table = table.filter(filter.text(count));
        }
        match self.sort {
            Some(Direction::Ascending) => table = table.sort(format!("{count}, _key")),
            Some(Direction::Descending) => table = table.sort(format!("{count} desc, _key")),
            None => {}
        }
        match self.limit {
            Some(limit) => table.limit(limit),
            None => table,
        }
    }
}
