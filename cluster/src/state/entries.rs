//! Numbered records in the [token map](State::tokens). A key consists of a prefix, a big-endian number, and the content.

use super::State;

pub(super) type Prefix = [u8; 2];

/// An entry of the token map, without its prefix.
pub(super) struct Entry<'a> {
    pub number: u64,
    pub content: &'a [u8],
    pub value: u64,
}

impl State {
    pub(super) fn entries(&self, prefix: Prefix) -> impl Iterator<Item = Entry<'_>> {
        self.entries_from(prefix, 0)
    }

    pub(super) fn entry(&self, prefix: Prefix, number: u64) -> Option<Entry<'_>> {
        self.entries_from(prefix, number).next().filter(|entry| entry.number == number)
    }

    fn entries_from(&self, prefix: Prefix, first: u64) -> impl Iterator<Item = Entry<'_>> {
        self.tokens.range(key(prefix, first, &[])..).map_while(move |(key, value)| {
            let (number, content) = key.strip_prefix(&prefix)?.split_first_chunk()?;
            Some(Entry { number: u64::from_be_bytes(*number), content, value: *value })
        })
    }

    pub(super) fn insert_entry(&mut self, prefix: Prefix, number: u64, content: &[u8], value: u64) {
        self.tokens.insert(key(prefix, number, content), value);
    }

    pub(super) fn remove_entries(&mut self, prefix: Prefix) {
        self.tokens.retain(|key, _| !key.starts_with(&prefix));
    }

    pub(super) fn remove_entry(&mut self, prefix: Prefix, number: u64) {
        let start = key(prefix, number, &[]);
        self.tokens.retain(|key, _| !key.starts_with(&start));
    }
}

fn key(prefix: Prefix, number: u64, content: &[u8]) -> Vec<u8> {
    [&prefix[..], &number.to_be_bytes(), content].concat()
}
