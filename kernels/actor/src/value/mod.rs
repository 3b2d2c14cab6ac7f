//! The values that states, messages and replies consist of.

pub mod collections;
pub mod decimal;
pub mod plain;
#[doc(hidden)]
pub mod stack;
pub mod text;
pub mod time;
pub mod uuid;
