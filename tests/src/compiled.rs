//! Keeps the output of NVIDIA's compilers between runs of the tests, in the directory that `RINGHOLD_COMPILED` names.
//!
//! A ring kernel takes them up to a minute, and most changes leave its source as it was. `.ci/cached-c++` does the same for the host's
//! compiler, and `.ci/cache` deletes unused entries.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::SystemTime;

use ring::digest::{Context, SHA256};

const DIRECTORY_VARIABLE: &str = "RINGHOLD_COMPILED";

/// Returns the stored output of the compiler in the file `tool` for these inputs, or calls `compile` and stores its output.
///
/// `inputs` must contain everything else that the output depends on. Failures are not stored. Nothing is stored without the variable,
/// or if `tool` is not the path of a file.
pub fn cached(
    tool: &Path,
    inputs: &[&[u8]],
    compile: impl FnOnce() -> Result<Vec<u8>, String>,
) -> Result<Vec<u8>, String> {
    match std::env::var_os(DIRECTORY_VARIABLE) {
        Some(directory) => cached_in(directory.as_ref(), tool, inputs, compile),
        None => compile(),
    }
}

fn cached_in(
    directory: &Path,
    tool: &Path,
    inputs: &[&[u8]],
    compile: impl FnOnce() -> Result<Vec<u8>, String>,
) -> Result<Vec<u8>, String> {
    let Ok(key) = key(tool, inputs) else { return compile() };
    let entry = directory.join(key);
    let failed = |error: io::Error| format!("cannot use {}, in {DIRECTORY_VARIABLE}: {error}", entry.display());
    // Concurrent tests wait for the first one's result.
    let lock = File::create(entry.with_extension("lock")).map_err(failed)?;
    lock.lock().map_err(failed)?;
    if let Ok(stored) = File::open(&entry) {
        stored.set_modified(SystemTime::now()).map_err(failed)?;
        return fs::read(&entry).map_err(failed);
    }
    let output = compile()?;
    let draft = entry.with_extension("new");
    fs::write(&draft, &output).and_then(|()| fs::rename(&draft, &entry)).map_err(failed)?;
    Ok(output)
}

fn key(tool: &Path, inputs: &[&[u8]]) -> io::Result<String> {
    let file = fs::metadata(tool)?;
    let mut digest = Context::new(&SHA256);
    digest.update(format!("{} {:?}", file.len(), file.modified()?).as_bytes());
    for input in inputs {
        digest.update(&input.len().to_le_bytes());
        digest.update(input);
    }
    Ok(hex::encode(digest.finish()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_success_with_the_same_tool_and_inputs_is_reused() {
        let directory = tempfile::tempdir().unwrap();
        let tool = directory.path().join("tool");
        fs::write(&tool, "old").unwrap();
        let run = |inputs: &[&[u8]], result: Result<u8, &str>| {
            cached_in(directory.path(), &tool, inputs, || Ok(vec![result?]))
        };
        assert_eq!(run(&[b"a", b"b"], Err("refused")), Err("refused".into()));
        assert_eq!(run(&[b"a", b"b"], Ok(1)), Ok(vec![1]));
        assert_eq!(run(&[b"a", b"b"], Ok(2)), Ok(vec![1]));
        assert_eq!(run(&[b"ab", b""], Ok(3)), Ok(vec![3]));
        fs::write(&tool, "newer").unwrap();
        assert_eq!(run(&[b"a", b"b"], Ok(4)), Ok(vec![4]));
    }
}
