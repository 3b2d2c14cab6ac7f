//! NVIDIA's run-time compiler, NVRTC, which compiles a [`Program`] to machine code for one architecture.
//!
//! It needs no GPU. It produces machine code rather than PTX, because a driver that is older than the compiler rejects its PTX.

use std::ffi::{CStr, CString, c_char, c_int};
use std::fmt;
use std::mem::ManuallyDrop;
use std::path::{Path, PathBuf};

use cudarc::nvrtc::sys::{self, nvrtcResult};
use libloading::Library;

use super::driver::{Gpu, Version};
use super::launch;
use super::library::{self, NotFound, number_of, symbols};
use super::needs::{self, COMPILER_MIN, Toolchain, Unmet};
use super::pip;
use super::program::{Place, Program};
use crate::ring_kernel::cuda::NVRTC_OPTIONS;

/// The environment variable that names the directory to load the compiler from.
pub const DIRECTORY_VARIABLE: &str = "RINGHOLD_NVRTC";

/// How to get the compiler.
pub const HOW_TO_GET_IT: &str = "install the CUDA toolkit, or the compiler alone (`pip install \
     'nvidia-cuda-nvrtc-cu12==12.9.*'`); if it is not found, set RINGHOLD_NVRTC to the directory that contains libnvrtc.so.12";

/// Oldest first, because its output runs on the most drivers.
const LIBRARIES: [&str; 3] = ["libnvrtc.so.12", "libnvrtc.so.13", "libnvrtc.so"];

/// CUDA 13.2.0 and 13.2.1 are reported to miscompile bytes that are read from words (llama.cpp issue 28581), which the ring kernel
/// does. NVRTC does not report its patch level.
const SUSPECT: Version = Version { major: 13, minor: 2 };

/// How well a compiler suits a GPU, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    Good,
    Suspect,
    Fails,
    Unsuited,
    TooOld,
}

/// The program's name in the compiler's diagnostics.
const PROGRAM_NAME: &CStr = c"actors.cu";

symbols! {
    struct Calls {
        nvrtcVersion,
        nvrtcGetNumSupportedArchs,
        nvrtcGetSupportedArchs,
        nvrtcCreateProgram,
        nvrtcCompileProgram,
        nvrtcGetProgramLogSize,
        nvrtcGetProgramLog,
        nvrtcGetCUBINSize,
        nvrtcGetCUBIN,
        nvrtcDestroyProgram,
    }
}

const SUCCESS: c_int = nvrtcResult::NVRTC_SUCCESS as c_int;
const REFUSED: c_int = nvrtcResult::NVRTC_ERROR_COMPILATION as c_int;

/// A loaded compiler.
pub struct Compiler {
    calls: Calls,
    toolchain: Toolchain,
    file: PathBuf,
}

/// Machine code for one architecture.
#[derive(Clone, Debug)]
pub struct Compiled {
    /// The machine code.
    pub cubin: Vec<u8>,
    /// The compiler's warnings.
    pub log: String,
}

/// Why there is no compiler.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Absent {
    #[error("cannot find NVRTC, NVIDIA's run-time compiler: {0}; {HOW_TO_GET_IT}")]
    NoLibrary(NotFound),
    #[error("cannot load NVRTC from {}, which RINGHOLD_NVRTC names: {looked}; {HOW_TO_GET_IT}", folder.display())]
    NotInFolder { folder: PathBuf, looked: NotFound },
    #[error(
        "{} lacks {}: it is broken, or older than CUDA 11.2; {HOW_TO_GET_IT}", library.display(), missing.join(", ")
    )]
    Broken { library: PathBuf, missing: Vec<&'static str> },
    #[error("cannot query the capabilities of {}: {error}", library.display())]
    Silent { library: PathBuf, error: Failed },
}

/// A compiler call that failed for a reason other than the program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failed {
    /// The name of the function.
    pub call: &'static str,
    /// `nvrtcResult`
    pub code: i32,
    /// The compiler's log up to the failure.
    pub log: String,
}

/// Why compilation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error(transparent)]
    Refused(Refused),
    #[error(transparent)]
    Failed(Failed),
}

impl Error {
    /// Returns whether the same compiler would fail again: because of the program, an option, or a file that it lacks.
    pub fn is_final(&self) -> bool {
        match self {
            Error::Refused(_) => true,
            Error::Failed(failed) => matches!(failed.code, 5 | 7),
        }
    }
}

/// The compiler rejects the program. The macro has accepted the actors, so this is a bug in Ringhold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The architecture, as in 90 for `sm_90`.
    pub architecture: u32,
    /// In the compiler's order.
    pub complaints: Vec<Complaint>,
    /// The compiler's complete log.
    pub log: String,
}

/// One compiler error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Complaint {
    /// The origin of the line, or `None` if it is in the device's own code.
    pub place: Option<Place>,
    /// The line of the program's text, from 1.
    pub line: usize,
    /// The compiler's message.
    pub text: String,
}

impl Compiler {
    /// Loads the compiler from the directory that `RINGHOLD_NVRTC` names. If that is not set, it uses the compiler that the loader
    /// finds (in `LD_LIBRARY_PATH` or the system's libraries), that of a CUDA toolkit in its usual place, or one that pip has
    /// installed. It picks a compiler that is too old for the ring kernel only if there is no other.
    pub fn find() -> Result<Compiler, Absent> {
        Compiler::search(|compiler| if compiler.toolchain.version < COMPILER_MIN { Fit::TooOld } else { Fit::Good })
    }

    /// Searches like [`Compiler::find`], for the first compiler that suits this GPU and its driver, and compiles a small kernel. If
    /// there is none, it returns the closest one, so that the caller can report what that lacks.
    pub fn for_gpu(gpu: &Gpu) -> Result<Compiler, Absent> {
        Compiler::search(|compiler| match needs::check_compiler(gpu, &compiler.toolchain).first() {
            Some(Unmet::OldCompiler { .. }) => Fit::TooOld,
            Some(_) => Fit::Unsuited,
            None if compiler.compile_trial(gpu).is_some_and(|compiled| compiled.is_err()) => Fit::Fails,
            None if compiler.toolchain.version == SUSPECT => Fit::Suspect,
            None => Fit::Good,
        })
    }

    fn search(fit: impl Fn(&Compiler) -> Fit) -> Result<Compiler, Absent> {
        let names = LIBRARIES.map(PathBuf::from);
        let Some(folder) = std::env::var_os(DIRECTORY_VARIABLE).map(PathBuf::from) else {
            let toolkit = ["CUDA_HOME", "CUDA_PATH"].into_iter().filter_map(std::env::var_os).map(PathBuf::from);
            let toolkit = toolkit.chain([PathBuf::from("/usr/local/cuda")]).map(|folder| folder.join("lib64"));
            let files =
                names.clone().into_iter().chain(toolkit.flat_map(|folder| names.clone().map(|n| folder.join(n))));
            return Compiler::best(files.chain(pip::libraries()), fit, Absent::NoLibrary);
        };
        let files = names.map(|name| folder.join(name));
        Compiler::best(files, fit, |looked| Absent::NotInFolder { folder, looked })
    }

    /// Loads the first of these files with the best fit. If none loads, it returns the most relevant error.
    fn best(
        files: impl IntoIterator<Item = PathBuf>,
        fit: impl Fn(&Compiler) -> Fit,
        none: impl FnOnce(NotFound) -> Absent,
    ) -> Result<Compiler, Absent> {
        let mut looked = Vec::new();
        let mut broken = None;
        let mut others = Vec::new();
        for file in files {
            match library::open([file]).map(Compiler::load) {
                Ok(Ok(compiler)) => match fit(&compiler) {
                    Fit::Good => return Ok(compiler),
                    fit => others.push((fit, compiler)),
                },
                Ok(Err(why)) => broken = broken.or(Some(why)),
                Err(NotFound(why)) => looked.extend(why),
            }
        }
        let closest = others.into_iter().min_by_key(|(fit, _)| *fit).map(|(_, compiler)| compiler);
        closest.ok_or_else(|| broken.unwrap_or_else(|| none(NotFound(looked))))
    }

    fn load((library, file): (ManuallyDrop<Library>, PathBuf)) -> Result<Compiler, Absent> {
        let calls = match Calls::load(&library) {
            Ok(calls) => calls,
            Err(missing) => return Err(Absent::Broken { library: file, missing }),
        };
        match toolchain(&calls) {
            Ok(toolchain) => {
                load_builtins(&file, toolchain.version);
                Ok(Compiler { calls, toolchain, file })
            }
            Err(error) => Err(Absent::Silent { library: file, error }),
        }
    }

    /// Returns the compiler's version and architectures.
    pub fn toolchain(&self) -> &Toolchain {
        &self.toolchain
    }

    /// Returns the file that it was loaded from: a path, or a name that the loader resolved.
    pub fn file(&self) -> &Path {
        &self.file
    }

    /// Compiles the small kernel of [`launch::trial`]. Returns `None` if this compiler does not know the GPU.
    pub fn compile_trial(&self, gpu: &Gpu) -> Option<Result<Compiled, Error>> {
        let architecture = needs::architecture(gpu.capability, &self.toolchain.architectures)?;
        Some(self.compile(&launch::trial_program(), architecture))
    }

    /// Compiles to machine code for `architecture`, as in 90 for `sm_90`.
    pub fn compile(&self, program: &Program, architecture: u32) -> Result<Compiled, Error> {
        let c_string = |text: &str| CString::new(text).expect("neither generated code nor an option holds a zero");
        let source = c_string(program.text());
        let options: Vec<CString> = options(architecture).iter().map(|option| c_string(option)).collect();
        let options: Vec<*const c_char> = options.iter().map(|option| option.as_ptr()).collect();
        let none = std::ptr::null();
        let mut handle = std::ptr::null_mut();
        let create = number_of!(
            sys,
            self.calls,
            nvrtcCreateProgram(&mut handle, source.as_ptr(), PROGRAM_NAME.as_ptr(), 0, none, none)
        );
        failed("nvrtcCreateProgram", create).map_err(Error::Failed)?;
        // The handle refers to a program from here until it is destroyed.
        let status = number_of!(sys, self.calls, nvrtcCompileProgram(handle, options.len() as c_int, options.as_ptr()));
        let log = take(
            "nvrtcGetProgramLog",
            |bytes| number_of!(sys, self.calls, nvrtcGetProgramLogSize(handle, bytes)),
            |to| number_of!(sys, self.calls, nvrtcGetProgramLog(handle, to)),
        );
        let log = log.map(|log| String::from_utf8_lossy(&log).trim_end_matches('\0').to_string());
        let cubin = match status {
            SUCCESS => take(
                "nvrtcGetCUBIN",
                |bytes| number_of!(sys, self.calls, nvrtcGetCUBINSize(handle, bytes)),
                |to| number_of!(sys, self.calls, nvrtcGetCUBIN(handle, to)),
            ),
            _ => Ok(Vec::new()),
        };
        // This can fail only if the handle is not a program.
        number_of!(sys, self.calls, nvrtcDestroyProgram(&mut handle));
        let log = log.unwrap_or_default();
        match status {
            SUCCESS => Ok(Compiled { cubin: cubin.map_err(Error::Failed)?, log }),
            REFUSED => {
                let complaints = complaints(program, &log);
                Err(Error::Refused(Refused { architecture, complaints, log }))
            }
            code => Err(Error::Failed(Failed { call: "nvrtcCompileProgram", code, log })),
        }
    }
}

/// Loads the builtins that lie beside a compiler, which later asks the loader for them by name. NVRTC 13.0 from pip has no `RUNPATH`,
/// so the loader finds them only if they are loaded already.
fn load_builtins(compiler: &Path, version: Version) {
    // If they are elsewhere, the loader may still find them. Otherwise a compilation reports them as missing.
    let _ = library::open([compiler.with_file_name(format!("libnvrtc-builtins.so.{version}"))]);
}

/// Fetches an output of the compiler, after asking for its size.
fn take(
    call: &'static str,
    size: impl FnOnce(&mut usize) -> c_int,
    get: impl FnOnce(*mut c_char) -> c_int,
) -> Result<Vec<u8>, Failed> {
    let mut bytes = 0;
    failed(call, size(&mut bytes))?;
    // `get` writes as many bytes as `size` reported.
    let mut taken = vec![0u8; bytes];
    failed(call, get(taken.as_mut_ptr().cast()))?;
    Ok(taken)
}

/// Returns all the options that the compiler is given.
pub fn options(architecture: u32) -> Vec<String> {
    NVRTC_OPTIONS.into_iter().map(str::to_string).chain([format!("--gpu-architecture=sm_{architecture}")]).collect()
}

fn toolchain(calls: &Calls) -> Result<Toolchain, Failed> {
    let (mut major, mut minor, mut count) = (0, 0, 0);
    failed("nvrtcVersion", number_of!(sys, calls, nvrtcVersion(&mut major, &mut minor)))?;
    failed("nvrtcGetNumSupportedArchs", number_of!(sys, calls, nvrtcGetNumSupportedArchs(&mut count)))?;
    let mut architectures: Vec<c_int> = vec![0; count.max(0) as usize];
    // The call writes `count` numbers.
    let got = number_of!(sys, calls, nvrtcGetSupportedArchs(architectures.as_mut_ptr()));
    failed("nvrtcGetSupportedArchs", got)?;
    Ok(Toolchain {
        version: Version { major: major.max(0) as u32, minor: minor.max(0) as u32 },
        architectures: architectures.into_iter().map(|number| number.max(0) as u32).collect(),
    })
}

fn failed(call: &'static str, code: c_int) -> Result<(), Failed> {
    if code == SUCCESS { Ok(()) } else { Err(Failed { call, code, log: String::new() }) }
}

/// Parses the errors in a log, such as `actors.cu(123): error: identifier "x" is undefined`.
fn complaints(program: &Program, log: &str) -> Vec<Complaint> {
    let name = PROGRAM_NAME.to_str().expect("it is plain");
    let complaint = |line: &str| {
        let (number, said) = line.strip_prefix(name)?.strip_prefix('(')?.split_once("): ")?;
        let (severity, text) = said.split_once(": ")?;
        let line = number.parse().ok().filter(|_| severity.contains("error"))?;
        Some(Complaint { place: program.place(line), line, text: text.to_string() })
    };
    log.lines().filter_map(complaint).collect()
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let meaning = match self.code {
            1 => " (out of memory)",
            5 => " (unknown option: this NVRTC is too old or too new)",
            7 => " (libnvrtc-builtins is missing from its directory, or is from another release)",
            _ => "",
        };
        write!(f, "{} failed with {}{meaning}", self.call, self.code)?;
        if self.log.trim().is_empty() { Ok(()) } else { write!(f, ": {}", self.log.trim()) }
    }
}

impl std::error::Error for Failed {}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the device's program does not compile for sm_{}", self.architecture)?;
        // Prefer the first error that points at an actor to one in code that the user did not write.
        let first = self.complaints.iter().find(|complaint| complaint.place.is_some()).or(self.complaints.first());
        match first {
            Some(Complaint { place: Some(place), text, .. }) => write!(f, ": {place}: {text}")?,
            Some(Complaint { line, text, .. }) => write!(f, ": line {line} of the device's own code: {text}")?,
            // The assembler's errors name no line of the source, and may follow warnings.
            None => {
                write!(f, ": {}", self.log.lines().find(|line| line.contains("error")).unwrap_or(&self.log).trim())?
            }
        }
        match self.complaints.len() {
            0 | 1 => {}
            count => write!(f, ", and {} more", count - 1)?,
        }
        write!(f, "; no actor should be able to cause that, so please report it as a bug of Ringhold")
    }
}

impl std::error::Error for Refused {}

#[cfg(test)]
mod tests {
    use ringhold_actor::trial::skipped;

    use super::*;
    use crate::ring_kernel::cuda::{Source, translation_unit};

    fn program(functions: &'static str) -> Program {
        let source = Source { module: "bank", types: "", functions };
        Program::new(translation_unit(&[source]), &[("bank.account", source)])
    }

    /// # Panics
    /// If `RINGHOLD_NVRTC` is set but unusable, because setting it asks for these checks to run.
    fn compiler() -> Option<Compiler> {
        match Compiler::find() {
            Ok(compiler) => Some(compiler),
            Err(Absent::NoLibrary(_)) => {
                skipped(format!("no NVRTC ({HOW_TO_GET_IT})"));
                None
            }
            Err(error) => panic!("{error}"),
        }
    }

    #[test]
    #[ignore = "needs NVRTC"]
    fn a_program_becomes_machine_code_for_the_architecture_asked_for() {
        let Some(compiler) = compiler() else { return };
        let program = program("extern \"C\" __global__ void bank(unsigned* to) { *to = 1; }\n");
        let compiled = compiler.compile(&program, 90).unwrap();
        assert!(compiled.cubin.starts_with(b"\x7fELF"), "{:?}", &compiled.cubin[..4.min(compiled.cubin.len())]);
        assert_eq!(compiled.log, "");
        assert_ne!(compiled.cubin, compiler.compile(&program, 80).unwrap().cubin);
        assert!(compiler.toolchain().version >= Version { major: 12, minor: 0 });
        assert!(compiler.toolchain().architectures.contains(&90));
    }

    #[test]
    #[ignore = "needs NVRTC"]
    fn a_refused_program_names_the_actor_type_and_the_line_of_rust() {
        let Some(compiler) = compiler() else { return };
        let program = program("__device__ int bank() {\n    // line 12\n    return missing;\n}\n");
        let Err(Error::Refused(refused)) = compiler.compile(&program, 90) else { panic!("it compiled") };
        let place = Place { actor: "bank.account".into(), line: Some(12) };
        assert_eq!(refused.complaints.len(), 1, "{refused:?}");
        assert_eq!(refused.complaints[0].place, Some(place));
        assert!(refused.log.contains("return missing;"), "{}", refused.log);
        let said = refused.to_string();
        assert!(
            said.starts_with(
                "the device's program does not compile for sm_90: actor type `bank.account`, line 12 of its Rust \
                 file: identifier \"missing\" is undefined;"
            ),
            "{said}"
        );
    }

    #[test]
    #[ignore = "needs NVRTC"]
    fn an_architecture_that_the_compiler_does_not_know_is_an_error_and_not_a_refusal() {
        let Some(compiler) = compiler() else { return };
        let error = compiler.compile(&program(""), 35).unwrap_err();
        let Error::Failed(failed) = error else { panic!("{error}") };
        assert_eq!((failed.call, failed.code), ("nvrtcCompileProgram", 5), "{failed}");
    }

    #[test]
    fn the_log_is_read_as_the_compiler_writes_it() {
        let program = program("");
        let log = "actors.cu(7): warning #177-D: unused\nactors.cu(3): error: x\n  code\n\n\
                   actors.cu(9): catastrophic error: y: z\n2 errors detected\n";
        let found = complaints(&program, log);
        let found: Vec<_> = found.iter().map(|complaint| (complaint.line, complaint.text.as_str())).collect();
        assert_eq!(found, [(3, "x"), (9, "y: z")]);
    }
}
