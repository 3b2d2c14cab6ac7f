//! The raw bytes of a configuration, and the check that they are UTF-8 text.

use std::path::{Path, PathBuf};

use super::Error;

/// A configuration that has not been parsed yet.
#[derive(Clone)]
pub struct Source {
    /// `None` if it does not come from a file.
    pub file: Option<PathBuf>,
    pub bytes: Vec<u8>,
}

impl Source {
    pub fn open(file: &Path) -> Result<Source, Error> {
        let bytes = std::fs::read(file).map_err(|source| Error::Unreadable { path: file.into(), source })?;
        Ok(Source { file: Some(file.into()), bytes })
    }

    /// Returns the text, without a byte-order mark.
    pub fn text(&self) -> Result<&str, Error> {
        let valid = self.bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        let text = valid.split_once('\0').map_or(valid, |(text, _)| text);
        if text.len() < self.bytes.len() {
            let line = text.matches('\n').count() + 1;
            return Err(Error::NotText { path: self.file.clone().unwrap_or_else(|| "stdin".into()), line });
        }
        Ok(text.trim_start_matches('\u{feff}'))
    }
}
