//! Reads a file of CSV or JSON lines as keys and encoded values. [`loader::Loader`] is the entry point. The commands that send or
//! import the rows are in `cli/load/`.

pub mod columns;
mod decimal;
pub mod fingerprint;
mod header;
pub mod input;
mod keys;
pub mod loader;
mod number;
mod objects;
pub mod options;
mod survey;
mod table;
#[cfg(test)]
mod tests;
mod time;
mod value;
