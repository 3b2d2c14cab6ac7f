//! The program that this process runs.

use std::io;
use std::path::PathBuf;

/// Returns the file of this process's program, to start another process with it. An upgrade may have replaced the file since: then
/// the kernel still has the one that runs.
pub fn own_program() -> io::Result<PathBuf> {
    let path = std::env::current_exe()?;
    Ok(if path.exists() { path } else { "/proc/self/exe".into() })
}
