//! Locates the executable of this process.

use std::io;
use std::path::PathBuf;

/// Returns the path of this process's executable, for starting another process. If an upgrade has replaced the file,
/// returns the kernel's link to the running executable.
pub fn own_program() -> io::Result<PathBuf> {
    let path = std::env::current_exe()?;
    Ok(if path.exists() { path } else { "/proc/self/exe".into() })
}
