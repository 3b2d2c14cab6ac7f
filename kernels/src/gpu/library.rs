//! Shared libraries that may be missing, older than this build, or broken.

use std::error::Error;
use std::ffi::c_int;
use std::mem::ManuallyDrop;
use std::path::PathBuf;

use libloading::Library;

/// None of these files could be loaded. Each is listed with the error from the system's loader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotFound(pub Vec<(PathBuf, String)>);

impl std::fmt::Display for NotFound {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let absent = |said: &str| said.contains("No such file or directory");
        // A missing file needs no explanation. The user wants to see the files that exist but do not load.
        for (file, said) in self.0.iter().filter(|(_, said)| !absent(said)) {
            write!(f, "{} does not load ({said}); ", file.display())?;
        }
        let names: Vec<_> = self.0.iter().map(|(file, _)| file.display().to_string()).collect();
        write!(f, "looked for {}", names.join(", "))
    }
}

/// Opens the first of the files that loads, and returns it with its name. The loader resolves a name without a directory by its own
/// rules: `LD_LIBRARY_PATH`, then the system's libraries.
///
/// The library is never unloaded, because NVIDIA's libraries start threads that keep running their code.
pub fn open(files: impl IntoIterator<Item = PathBuf>) -> Result<(ManuallyDrop<Library>, PathBuf), NotFound> {
    let mut failed = Vec::new();
    for file in files {
        // SAFETY: only NVIDIA's libraries are named here; loading them runs their own initialisers.
        match unsafe { Library::new(&file) } {
            Ok(library) => return Ok((ManuallyDrop::new(library), file)),
            Err(e) => failed.push((file, loader_message(&e))),
        }
    }
    Err(NotFound(failed))
}

/// Returns the loader's own message from an error.
pub fn loader_message(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), |said| said.to_string())
}

/// A library function that was looked up by name, without its signature.
pub type Symbol = unsafe extern "C" fn();

/// Defines a table of the library functions that are called, all of which `cudarc` declares. `load` looks up all of them, or
/// reports which are missing.
macro_rules! symbols {
    ($(#[$doc:meta])* $vis:vis struct $table:ident { $($name:ident),* $(,)? }) => {
        $(#[$doc])*
        #[allow(non_snake_case)]
        $vis struct $table { $($vis $name: $crate::gpu::library::Symbol,)* }

        #[allow(non_snake_case)]
        impl $table {
            $vis fn load(library: &libloading::Library) -> Result<$table, Vec<&'static str>> {
                let mut missing = Vec::new();
                $(
                    // SAFETY: any address is a valid `Symbol`; only calling it requires more. A null address counts as missing.
                    let $name = unsafe { library.get::<Option<$crate::gpu::library::Symbol>>(stringify!($name)) };
                    let $name = $name.ok().and_then(|found| *found);
                    if $name.is_none() {
                        missing.push(stringify!($name));
                    }
                )*
                match ($($name,)*) {
                    ($(Some($name),)*) => Ok($table { $($name,)* }),
                    _ => Err(missing),
                }
            }
        }
    };
}
pub(crate) use symbols;

/// Calls a function from a table, and returns its result as a number. The call compiles only if the arguments match `cudarc`'s
/// declaration in the module `$sys`. The caller guarantees that the pointers are valid, as NVIDIA's header requires.
macro_rules! number_of {
    (@any $argument:expr) => { _ };
    ($sys:ident, $table:expr, $name:ident($($argument:expr),* $(,)?)) => {{
        let declared: unsafe fn($($crate::gpu::library::number_of!(@any $argument)),*) -> _ = $sys::$name;
        // SAFETY: the arguments meet the requirements of NVIDIA's header, and their targets outlive the call.
        unsafe { $crate::gpu::library::Declared::in_c(declared, $table.$name)($($argument),*) }
    }};
}
pub(crate) use number_of;

/// `CUresult` and `nvrtcResult`. These are C enums, so a library may return values that their declarations lack. Such a value is
/// undefined behaviour in Rust, so a library's result is never converted to one of these types.
pub trait Code {}
impl Code for cudarc::driver::sys::CUresult {}
impl Code for cudarc::nvrtc::sys::nvrtcResult {}
const _: () = assert!(size_of::<cudarc::driver::sys::CUresult>() == size_of::<c_int>());
const _: () = assert!(size_of::<cudarc::nvrtc::sys::nvrtcResult>() == size_of::<c_int>());

/// A function as `cudarc` declares it.
pub trait Declared {
    /// The same function as the library exports it, except that it returns a number instead of the [`Code`].
    type InC;

    /// # Safety
    /// The symbol is the declared function.
    unsafe fn in_c(self, symbol: Symbol) -> Self::InC;
}

macro_rules! declared {
    ($($argument:ident)*) => {
        impl<R: Code, $($argument),*> Declared for unsafe fn($($argument),*) -> R {
            type InC = unsafe extern "C" fn($($argument),*) -> c_int;

            unsafe fn in_c(self, symbol: Symbol) -> Self::InC {
                // SAFETY: guaranteed by the caller. C passes an enum in the same way as its number.
                unsafe { std::mem::transmute::<Symbol, Self::InC>(symbol) }
            }
        }
    };
}
declared!(A);
declared!(A B);
declared!(A B C);
declared!(A B C D);
declared!(A B C D E F);
declared!(A B C D E F G H I J);
