//! A cache of compiled kernels, so that a device starts without running its compiler again.
//!
//! A file's name is the hash of all inputs that determine its content: the source, the compiler's options and version,
//! and the architecture. The file also stores the hash of its content, which is checked before use. A truncated,
//! modified or misplaced file is recompiled and replaced. The hash is not a signature: anyone who can write to the
//! directory controls the code that runs, so only the node's own user may.
//!
//! A directory that cannot be read or written only costs compilation time.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use ring::digest::{Context, Digest, SHA256};

/// How many kernels are kept: a few versions of a program, for a few architectures. The oldest are removed first.
pub const KEPT_MAX: usize = 32;

/// A file starts with this, the key and the content's hash. The content follows.
const MAGIC: &[u8; 8] = b"rhkernl1";
const HASH_BYTES: usize = 32;
const HEAD_BYTES: usize = MAGIC.len() + 2 * HASH_BYTES;
const SUFFIX: &str = "cubin";
/// The prefix of the files that a killed writer leaves behind.
const UNFINISHED: &str = "unfinished-";

/// Everything that determines a compiler's output.
#[derive(Clone, Copy, Debug)]
pub struct Recipe<'a> {
    pub source: &'a str,
    pub options: &'a [String],
    /// The compiler's name and version.
    pub compiler: &'a str,
    /// For example, 90 for `sm_90`.
    pub architecture: u32,
}

/// The cache directory for compiled kernels.
#[derive(Clone, Debug)]
pub struct Kernels {
    directory: PathBuf,
}

/// Machine code, and how it was obtained.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kernel {
    pub code: Vec<u8>,
    /// Whether the code came from the cache.
    pub cached: bool,
    /// Problems with the cache directory, for the log.
    pub notes: Vec<String>,
}

impl Recipe<'_> {
    /// Returns the recipe's SHA-256, in hexadecimal.
    pub fn key(&self) -> String {
        hex::encode(self.digest().as_ref())
    }

    fn digest(&self) -> Digest {
        let mut context = Context::new(&SHA256);
        // Each text is prefixed with its length, so that no two recipes give the same bytes.
        let mut add = |bytes: &[u8]| {
            context.update(&(bytes.len() as u64).to_le_bytes());
            context.update(bytes);
        };
        add(self.source.as_bytes());
        add(&(self.options.len() as u64).to_le_bytes());
        self.options.iter().for_each(|option| add(option.as_bytes()));
        add(self.compiler.as_bytes());
        add(&self.architecture.to_le_bytes());
        context.finish()
    }
}

impl Kernels {
    /// Creates a cache in `directory`, which need not exist.
    pub fn new(directory: impl Into<PathBuf>) -> Kernels {
        Kernels { directory: directory.into() }
    }

    /// Returns the recipe's machine code from the cache, or builds it with `make` and caches it.
    ///
    /// # Errors
    /// Only if `make` fails.
    pub fn get<E>(&self, recipe: &Recipe, make: impl FnOnce() -> Result<Vec<u8>, E>) -> Result<Kernel, E> {
        let path = self.directory.join(recipe.key()).with_extension(SUFFIX);
        let mut notes = Vec::new();
        match fs::read(&path) {
            Ok(file) => match content(file, recipe) {
                Ok(code) => return Ok(Kernel { code, cached: true, notes }),
                Err(why) => {
                    notes.push(format!("the compiled kernel {} {why}: it will be compiled again", path.display()))
                }
            },
            Err(e) if e.kind() == ErrorKind::NotFound => {}
            Err(e) => notes.push(format!("the compiled kernel {} cannot be read: {e}", path.display())),
        }
        let code = make()?;
        if let Err(e) = self.write_entry(&path, recipe, &code) {
            notes.push(format!(
                "the compiled kernel cannot be kept in {} ({e}): it is compiled again at every start",
                self.directory.display()
            ));
        }
        Ok(Kernel { code, cached: false, notes })
    }

    /// Describes the cached kernels that are damaged. They are compiled again when they are needed.
    pub fn check(&self) -> Vec<String> {
        let is_intact = |file: Vec<u8>| {
            file.split_at_checked(HEAD_BYTES)
                .is_some_and(|(head, code)| head.starts_with(MAGIC) && head.ends_with(hash(code).as_ref()))
        };
        let paths = fs::read_dir(&self.directory).into_iter().flatten().flatten().map(|entry| entry.path());
        let kernels = paths.filter(|path| path.extension().is_some_and(|extension| extension == SUFFIX));
        let damaged = kernels.filter(|path| !fs::read(path).is_ok_and(is_intact));
        damaged.map(|path| format!("{} is damaged, and can be rebuilt", path.display())).collect()
    }

    /// Saves the compiler's log for the recipe, for users to read. Replaces any earlier log.
    pub fn keep_log(&self, recipe: &Recipe, log: &str) -> io::Result<PathBuf> {
        let path = self.directory.join(recipe.key()).with_extension("log");
        self.replace(&path, &[log.as_bytes()])?;
        Ok(path)
    }

    fn write_entry(&self, path: &Path, recipe: &Recipe, code: &[u8]) -> io::Result<()> {
        self.replace(path, &[MAGIC, recipe.digest().as_ref(), hash(code).as_ref(), code])?;
        self.forget_the_oldest()
    }

    /// Replaces a file atomically: after a crash, it has either the old or the new content. Several processes may do
    /// this concurrently.
    fn replace(&self, path: &Path, parts: &[&[u8]]) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        let mut file = tempfile::Builder::new().prefix(UNFINISHED).tempfile_in(&self.directory)?;
        parts.iter().try_for_each(|part| file.write_all(part))?;
        file.as_file().sync_all()?;
        file.persist(path).map_err(|e| e.error)?;
        File::open(&self.directory)?.sync_all()
    }

    fn forget_the_oldest(&self) -> io::Result<()> {
        let mut kept: Vec<(SystemTime, PathBuf)> = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if name.ends_with(SUFFIX) || name.ends_with("log") || name.starts_with(UNFINISHED) {
                // Another process may have just removed the file, which is not an error.
                let Ok(modified) = fs::metadata(&path).and_then(|metadata| metadata.modified()) else { continue };
                kept.push((modified, path));
            }
        }
        kept.sort_unstable();
        for (_, path) in &kept[..kept.len().saturating_sub(KEPT_MAX)] {
            let _ = fs::remove_file(path);
        }
        Ok(())
    }
}

/// Verifies that a file is the one that was cached for the recipe, and returns its content.
fn content(mut file: Vec<u8>, recipe: &Recipe) -> Result<Vec<u8>, &'static str> {
    if file.len() < HEAD_BYTES || !file.starts_with(MAGIC) {
        return Err("is truncated, or is not a Ringhold file");
    }
    let code = file.split_off(HEAD_BYTES);
    let (key, hashed) = file[MAGIC.len()..].split_at(HASH_BYTES);
    if key != recipe.digest().as_ref() {
        return Err("belongs to another program");
    }
    if hashed != hash(&code).as_ref() {
        return Err("is damaged");
    }
    Ok(code)
}

fn hash(bytes: &[u8]) -> Digest {
    ring::digest::digest(&SHA256, bytes)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::convert::Infallible;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const RECIPE: Recipe = Recipe { source: "kernel", options: &[], compiler: "NVRTC 12.9", architecture: 90 };

    /// A compiler that counts how often it ran.
    #[derive(Default)]
    struct Fake(Cell<u32>);

    impl Fake {
        fn get(&self, kernels: &Kernels, recipe: &Recipe) -> Kernel {
            let made = kernels.get(recipe, || {
                self.0.set(self.0.get() + 1);
                Ok::<_, Infallible>(format!("code of {} for {}", recipe.source, recipe.architecture).into_bytes())
            });
            made.unwrap()
        }
    }

    fn directory() -> (tempfile::TempDir, Kernels) {
        let directory = tempfile::tempdir().unwrap();
        let kernels = Kernels::new(directory.path().join("kernels"));
        (directory, kernels)
    }

    fn file(kernels: &Kernels) -> PathBuf {
        kernels.directory.join(RECIPE.key()).with_extension(SUFFIX)
    }

    #[test]
    fn a_program_is_compiled_once() {
        let (_directory, kernels) = directory();
        let compiler = Fake::default();
        let first = compiler.get(&kernels, &RECIPE);
        assert_eq!(first, Kernel { code: b"code of kernel for 90".to_vec(), cached: false, notes: vec![] });
        let again = compiler.get(&Kernels::new(&kernels.directory), &RECIPE);
        assert_eq!(again, Kernel { cached: true, ..first });
        assert_eq!(compiler.0.get(), 1);
        assert_eq!(fs::metadata(&kernels.directory).unwrap().permissions().mode() & 0o777, 0o700);
        assert_eq!(fs::metadata(file(&kernels)).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(&kernels.directory).unwrap().count(), 1, "nothing is left of the writing");
    }

    #[test]
    fn whatever_decides_the_code_is_in_the_key() {
        let ab = ["a".to_string(), "b".to_string()];
        let joined = ["ab".to_string()];
        let recipes = [
            RECIPE,
            Recipe { source: "kernel2", ..RECIPE },
            Recipe { options: &ab, ..RECIPE },
            Recipe { options: &joined, ..RECIPE },
            Recipe { compiler: "NVRTC 13.0", ..RECIPE },
            Recipe { architecture: 80, ..RECIPE },
            Recipe { source: "", compiler: "kernelNVRTC 12.9", ..RECIPE },
        ];
        let mut keys: Vec<_> = recipes.iter().map(Recipe::key).collect();
        keys.sort();
        keys.dedup();
        assert_eq!(keys.len(), recipes.len());
        assert!(keys.iter().all(|key| key.len() == 64));
    }

    #[test]
    fn a_file_that_is_not_what_was_kept_is_replaced_and_said_to_be() {
        let (_directory, kernels) = directory();
        let compiler = Fake::default();
        let good = compiler.get(&kernels, &RECIPE).code;
        let sound = fs::read(file(&kernels)).unwrap();
        let other = Recipe { architecture: 80, ..RECIPE };
        compiler.get(&kernels, &other);
        let foreign = fs::read(kernels.directory.join(other.key()).with_extension(SUFFIX)).unwrap();
        let mut damaged = Vec::new();
        for at in [0, 8, 40, 72, sound.len() - 1] {
            let mut bytes = sound.clone();
            bytes[at] ^= 1;
            damaged.push(bytes);
        }
        let longer = [sound.as_slice(), b"x"].concat();
        damaged.extend([
            sound[..sound.len() - 1].to_vec(),
            sound[..20].to_vec(),
            vec![],
            foreign,
            longer,
            good.clone(),
        ]);
        for (n, bytes) in damaged.iter().enumerate() {
            fs::write(file(&kernels), bytes).unwrap();
            let before = compiler.0.get();
            let kernel = compiler.get(&kernels, &RECIPE);
            assert_eq!((&kernel.code, kernel.cached, compiler.0.get()), (&good, false, before + 1), "case {n}");
            assert!(
                kernel.notes.len() == 1 && kernel.notes[0].contains("will be compiled again"),
                "case {n}: {:?}",
                kernel.notes
            );
            assert_eq!(fs::read(file(&kernels)).unwrap(), sound, "case {n}");
        }
        assert!(compiler.get(&kernels, &RECIPE).cached);
    }

    #[test]
    fn a_folder_that_cannot_be_used_costs_only_the_cache() {
        let (directory, _) = directory();
        let compiler = Fake::default();
        // A file in place of the directory also blocks root, which ignores permissions.
        let blocked = Kernels::new(directory.path().join("blocked"));
        fs::write(&blocked.directory, "").unwrap();
        for _ in 0..2 {
            let kernel = compiler.get(&blocked, &RECIPE);
            assert_eq!((kernel.code.as_slice(), kernel.cached), (b"code of kernel for 90".as_slice(), false));
            assert!(kernel.notes.iter().any(|note| note.contains("compiled again at every start")), "{kernel:?}");
        }
        assert_eq!(compiler.0.get(), 2);
        assert!(blocked.keep_log(&RECIPE, "said").is_err());
    }

    #[test]
    fn a_compiler_that_fails_leaves_nothing_but_its_log() {
        let (_directory, kernels) = directory();
        assert_eq!(kernels.get(&RECIPE, || Err("no")), Err("no"));
        let log = kernels.keep_log(&RECIPE, "line 3: error").unwrap();
        assert_eq!(fs::read_to_string(&log).unwrap(), "line 3: error");
        assert_eq!(fs::read_dir(&kernels.directory).unwrap().count(), 1);
        assert!(!Fake::default().get(&kernels, &RECIPE).cached);
    }

    #[test]
    fn the_oldest_are_forgotten() {
        let (_directory, kernels) = directory();
        let compiler = Fake::default();
        let recipe = |architecture| Recipe { architecture, ..RECIPE };
        let count = KEPT_MAX as u32 + 5;
        for architecture in 0..count {
            compiler.get(&kernels, &recipe(architecture));
            let kept = kernels.directory.join(recipe(architecture).key()).with_extension(SUFFIX);
            let at = SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(architecture.into());
            File::options().write(true).open(kept).unwrap().set_modified(at).unwrap();
        }
        let kept = fs::read_dir(&kernels.directory).unwrap().count();
        assert_eq!(kept, KEPT_MAX);
        assert!(compiler.get(&kernels, &recipe(count - 1)).cached);
        assert!(!compiler.get(&kernels, &recipe(0)).cached);
    }
}
