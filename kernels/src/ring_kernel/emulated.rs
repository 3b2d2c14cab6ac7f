//! The emulated device: the ring kernel of a GPU, compiled by the host's C++ compiler and run by threads of this process.
//!
//! It runs the same code as a GPU, warps and barriers included, and is slow. Use it to try out and test the device runtime without
//! a GPU. For real work, use the CPU device.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ringhold_actor::id::fnv1a;

use crate::ring_kernel;
use crate::ring_kernel::clock_map::Options;
use crate::ring_kernel::cuda::HOST_OPTIONS;
use crate::ring_kernel::pump::{Next, Pump};
use crate::segment::Segment;
use crate::segment::bell::{Bell, EventBell};

/// Why an emulated device could not be created.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error("no C++ compiler `{compiler}` ({error}): install one, or name one in the environment variable CXX")]
    NoCompiler { compiler: String, error: io::Error },
    #[error("`{compiler}` could not compile the ring kernel, whose source is in {source_file}:\n{said}", source_file = source_file.display())]
    Refused { compiler: String, source_file: PathBuf, said: String },
    #[error("{what} {path}: {error}", path = path.display())]
    Io { what: &'static str, path: PathBuf, error: io::Error },
    #[error("cannot load {path}: {error}", path = path.display())]
    Load { path: PathBuf, error: libloading::Error },
}

/// Why a device did not end cleanly.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Failure {
    #[error(
        "the ring kernel has no memory left for its actors, messages or timers: give the device more (`memory_bytes`)"
    )]
    OutOfMemory,
    #[error("the ring kernel has no room for the checkpoint's contents: give the device more (`memory_bytes`)")]
    RestoreOutOfMemory,
    #[error("the ring kernel exited unexpectedly, with reason {0}")]
    Kernel(u32),
    #[error("{0}")]
    Host(String),
}

type Kernel = unsafe extern "C" fn(arena: *mut usize, segment: *mut u8, epoch_offset_ns: u64) -> i32;
/// The symbol of a word in the emulated device: see [`Program::set_clock_ahead_ns`].
const CLOCK_AHEAD: &str = "rh_clock_ahead_ns";
/// The symbol of the constant that says whether the kernel returns.
const RETURNS: &str = "rh_returns";

/// An idle emulated device polls for requests once a millisecond, or whenever it gets processor time. That limits how precisely
/// its clock is known, so a mapping that is off by less than this is no reason to pause.
const CLOCK_ROUND_TRIP_MAX_NS: u64 = 5_000_000;

/// A compiled ring kernel.
pub struct Program {
    kernel: Kernel,
    returns: bool,
    clock_ahead_ns: *const AtomicU64,
    // Declared last, so that it is unloaded after the fields that point into it are dropped.
    _library: libloading::Library,
}

// SAFETY: it points only at code, and at a word that is only accessed as an atomic.
unsafe impl Send for Program {}
// SAFETY: as above.
unsafe impl Sync for Program {}

impl Program {
    /// Compiles the text of [`ring_kernel::source`] in a directory, or reuses a library that was compiled there from the same text.
    /// The compiler gets `options` in addition to the options that make results bit-exact.
    ///
    /// # Errors
    /// If there is no compiler, the compiler rejects the text, or the directory is not writable.
    pub fn compile(source: &str, options: &[&str], folder: &Path) -> Result<Program, Error> {
        let hash = fnv1a(format!("{options:?}{source}").as_bytes());
        let library = folder.join(format!("ring-kernel-{hash:016x}.so"));
        if !library.exists() {
            compile(source, options, folder, &library, hash)?;
        }
        // SAFETY: the library was built from our own source, and loading it runs no code.
        let loaded = unsafe { libloading::Library::new(&library) }
            .map_err(|error| Error::Load { path: library.clone(), error })?;
        // SAFETY: `kernel.cuh` defines it with this type.
        let kernel = unsafe { loaded.get::<Kernel>(ring_kernel::KERNEL.as_bytes()) };
        let kernel = *kernel.map_err(|error| Error::Load { path: library.clone(), error })?;
        // SAFETY: `emulated.cuh` defines it as a word of 64 bits, and accesses it as an atomic.
        let clock_ahead_ns = unsafe { loaded.get::<*const AtomicU64>(CLOCK_AHEAD.as_bytes()) };
        let clock_ahead_ns = *clock_ahead_ns.map_err(|error| Error::Load { path: library.clone(), error })?;
        // SAFETY: `kernel.cuh` defines it as a constant of this type.
        let returns = unsafe { loaded.get::<*const bool>(RETURNS.as_bytes()).map(|at| **at) };
        let returns = returns.map_err(|error| Error::Load { path: library, error })?;
        Ok(Program { kernel, returns, clock_ahead_ns, _library: loaded })
    }

    /// Sets the clock of this program's devices ahead of the host's by `ahead_ns`, or behind it if that is negative. This
    /// imitates a device whose clock was stepped or runs wrong.
    pub fn set_clock_ahead_ns(&self, ahead_ns: i64) {
        // SAFETY: the word is in the library, which stays loaded as long as `self` lives.
        unsafe { (*self.clock_ahead_ns).store(ahead_ns as u64, Relaxed) }
    }

    /// Starts a device that serves the segment, and returns at once. The node is notified through the segment and its bell.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub fn start(self: &Arc<Program>, segment: &Arc<Segment>, node: Arc<dyn Bell>) -> Result<Host, Error> {
        let bell = EventBell::new().map_err(|error| Error::Io {
            what: "cannot create a bell for",
            path: "the device".into(),
            error,
        })?;
        self.start_with_bell(segment, node, Arc::new(bell))
    }

    /// Works like [`Program::start`], for a node that rings `own` after a push: see [`Pump::wait`].
    pub fn start_with_bell(
        self: &Arc<Program>,
        segment: &Arc<Segment>,
        node: Arc<dyn Bell>,
        own: Arc<EventBell>,
    ) -> Result<Host, Error> {
        let options = Options {
            round_trip_max_ns: CLOCK_ROUND_TRIP_MAX_NS,
            pause_ns: CLOCK_ROUND_TRIP_MAX_NS,
            ..Options::default()
        };
        let mut pump = Pump::new(segment.clone(), node, options);
        if self.returns {
            pump.begin_launch();
        }
        let (program, served) = (self.clone(), segment.clone());
        let pumped = std::thread::Builder::new()
            .name("pump".into())
            .spawn(move || program.serve(&served, pump, &own))
            .map_err(|error| Error::Io { what: "cannot start a thread for", path: "the device".into(), error })?;
        Ok(Host { pumped, segment: segment.clone() })
    }

    /// Launches the kernel as often as the pump says.
    fn serve(&self, segment: &Segment, mut pump: Pump, own: &EventBell) -> Result<(), String> {
        // The arena's address, which the first launch sets.
        let mut arena = 0;
        loop {
            // SAFETY: the kernel was compiled for this segment's shape, and `arena` is as its last launch left it.
            let launch = || unsafe { (self.kernel)(&mut arena, segment.base().as_ptr(), epoch_offset_ns()) };
            let next = std::thread::scope(|scope| {
                let kernel = std::thread::Builder::new().name("ring-kernel".into()).spawn_scoped(scope, launch);
                let kernel =
                    kernel.map_err(|error| format!("cannot start a thread for the emulated device: {error}"))?;
                let next = loop {
                    match pump.step(!kernel.is_finished()) {
                        Next::Wait(pause) => pump.wait(own, pause),
                        next => break next,
                    }
                };
                match kernel.join().map_err(|_| "the emulated ring kernel panicked".to_owned())? {
                    0 => Ok(next),
                    code => Err(format!("no memory for the emulated device: {}", io::Error::from_raw_os_error(code))),
                }
            })?;
            if next == Next::End {
                return Ok(());
            }
        }
    }
}

/// Returns the C++ compiler to use.
fn compiler() -> OsString {
    std::env::var_os("CXX").unwrap_or_else(|| OsString::from("c++"))
}

/// Checks that there is a C++ compiler.
pub fn find_compiler() -> Result<(), Error> {
    let compiler = compiler();
    let found = Command::new(&compiler).arg("--version").output().map(drop);
    found.map_err(|error| Error::NoCompiler { compiler: compiler.to_string_lossy().into_owned(), error })
}

fn compile(source: &str, options: &[&str], folder: &Path, library: &Path, hash: u64) -> Result<(), Error> {
    // Several callers may compile the same text at once. Each uses a separate file name, and the last rename wins.
    static MADE: AtomicU64 = AtomicU64::new(0);
    let own = format!("ring-kernel-{hash:016x}-{}-{}", std::process::id(), MADE.fetch_add(1, Relaxed));
    let (file, made) = (folder.join(format!("{own}.cpp")), folder.join(format!("{own}.so")));
    let io = |what, path: &Path| {
        let path = path.to_owned();
        move |error| Error::Io { what, path, error }
    };
    std::fs::create_dir_all(folder).map_err(io("cannot create the directory", folder))?;
    std::fs::write(&file, source).map_err(io("cannot write", &file))?;
    let compiler = compiler();
    let name = compiler.to_string_lossy().into_owned();
    let output = Command::new(&compiler)
        // A sanitizer's library, which its tests preload, would make the compiler several times slower.
        .env_remove("LD_PRELOAD")
        .args(HOST_OPTIONS)
        .args(["-O2", "-shared", "-fPIC", "-fvisibility=hidden", "-pthread", "-Wall", "-Wextra", "-Wno-unused"])
        .args(["-Wno-unused-parameter", "-Wno-maybe-uninitialized", "-Wno-unknown-pragmas"])
        .args(options)
        .arg("-o")
        .args([&made, &file])
        .output()
        .map_err(|error| Error::NoCompiler { compiler: name.clone(), error })?;
    if !output.status.success() {
        let said: String = String::from_utf8_lossy(&output.stderr).chars().take(6000).collect();
        return Err(Error::Refused { compiler: name, source_file: file, said });
    }
    std::fs::rename(&made, library).map_err(io("cannot rename to", library))?;
    let _ = std::fs::remove_file(&file);
    Ok(())
}

/// Returns the offset from the device's clock, which is the system's monotonic clock, to the time since the Unix epoch.
fn epoch_offset_ns() -> u64 {
    let monotonic = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    let since_boot = Duration::new(monotonic.tv_sec as u64, monotonic.tv_nsec as u32);
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    since_epoch.saturating_sub(since_boot).as_nanos() as u64
}

/// A running device. Dropping it does not stop it: the segment's stop word does.
pub struct Host {
    pumped: JoinHandle<Result<(), String>>,
    segment: Arc<Segment>,
}

impl Host {
    /// Returns whether the kernel has ended, cleanly or not.
    pub fn is_over(&self) -> bool {
        self.pumped.is_finished()
    }

    /// Waits until the kernel has ended. An error says why it did not end cleanly.
    pub fn join(self) -> Result<(), Failure> {
        let pumped = self.pumped.join().unwrap_or_else(|_| Err("the pump of the emulated device panicked".into()));
        pumped.map_err(Failure::Host)?;
        match self.segment.kernel().failed.load(Acquire) {
            0 => Ok(()),
            1 => Err(Failure::OutOfMemory),
            2 => Err(Failure::RestoreOutOfMemory),
            code => Err(Failure::Kernel(code)),
        }
    }
}
