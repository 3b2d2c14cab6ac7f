//! The raw bytes of a configuration, and the check that they are UTF-8 text.

use std::path::{Path, PathBuf};

use super::{Error, Invalid, Problem};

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
        if let Some(encoding) = other_encoding(&self.bytes) {
            let problem = Problem {
                field: "encoding".into(),
                line: Some(1),
                value: encoding.into(),
                rule: "UTF-8".into(),
                fix: "save the file as UTF-8: editors have it under `Save as`, and PowerShell's `Out-File` and `Set-Content` take \
                      `-Encoding utf8`"
                    .into(),
            };
            return Err(Invalid { file: self.file.clone(), problems: vec![problem] }.into());
        }
        let text = std::str::from_utf8(&self.bytes).map_err(|error| {
            let line = self.bytes[..error.valid_up_to()].iter().filter(|byte| **byte == b'\n').count() + 1;
            Error::NotText { path: self.file.clone().unwrap_or_else(|| "stdin".into()), line }
        })?;
        Ok(text.trim_start_matches('\u{feff}'))
    }
}

/// Detects UTF-16 and UTF-32, by a byte-order mark or by the zero bytes beside ASCII characters.
fn other_encoding(bytes: &[u8]) -> Option<&'static str> {
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Some("UTF-32"),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] | [1..=0x7f, 0, ..] => Some("UTF-16"),
        _ => None,
    }
}
