//! Keeps secrets out of the command line, which every user of the machine can read.

use std::fs::{self, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;

const FILE_BYTES_MAX: u64 = 64 << 10;
/// The position of `arg_start` in `/proc/self/stat`, counted from the field after the command's name.
const ARG_START_FIELD: usize = 45;

/// Reads a file with secrets as text. Errors do not quote it.
pub fn secret_text(file: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    if file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it is longer than {} KiB", FILE_BYTES_MAX >> 10)));
    }
    let (text, _, is_damaged) = encoding_rs::UTF_8.decode(&bytes);
    if is_damaged { Err(io::Error::other("it is not text in UTF-8")) } else { Ok(text.into()) }
}

/// Overwrites these values of arguments in the process list.
pub fn hide_arguments(secrets: &[&String]) -> io::Result<()> {
    if secrets.is_empty() {
        return Ok(());
    }
    let mut line = fs::read("/proc/self/cmdline")?;
    for argument in line.split_mut(|byte| *byte == 0) {
        // The flag may precede the value, as in `--url=…`.
        let hidden = secrets.iter().filter(|secret| argument.ends_with(secret.as_bytes())).map(|secret| secret.len());
        let shown = argument.len() - hidden.max().unwrap_or(0);
        argument[shown..].fill(b'*');
    }
    let stat = fs::read_to_string("/proc/self/stat")?;
    let start = stat.rsplit_once(") ").and_then(|(_, fields)| fields.split(' ').nth(ARG_START_FIELD)?.parse().ok());
    let start = start.ok_or_else(|| io::Error::other("the kernel does not report where the arguments are"))?;
    OpenOptions::new().write(true).open("/proc/self/mem")?.write_all_at(&line, start)
}
