//! NVIDIA's run-time compiler, loaded if it is installed. It needs no GPU.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::path::{Path, PathBuf};

use libloading::{Library, Symbol};
use ringhold_kernels::cuda;

use crate::compiled::cached;

/// Installation instructions, for the message of a skipped check.
pub const HOW_TO_GET_IT: &str = "pip install --target DIR 'nvidia-cuda-nvrtc-cu12==12.9.*', then set RINGHOLD_NVRTC \
    to the folder in it that holds libnvrtc.so.12";

const NAMES: [&str; 3] = ["libnvrtc.so.12", "libnvrtc.so.13", "libnvrtc.so"];

pub struct Nvrtc {
    library: Library,
    file: PathBuf,
}

type Program = *mut c_void;
type Create = unsafe extern "C" fn(
    *mut Program,
    *const c_char,
    *const c_char,
    c_int,
    *const *const c_char,
    *const *const c_char,
) -> c_int;
type Compile = unsafe extern "C" fn(Program, c_int, *const *const c_char) -> c_int;
type Size = unsafe extern "C" fn(Program, *mut usize) -> c_int;
type Text = unsafe extern "C" fn(Program, *mut c_char) -> c_int;
type Destroy = unsafe extern "C" fn(*mut Program) -> c_int;
type Count = unsafe extern "C" fn(*mut c_int) -> c_int;

impl Nvrtc {
    /// Loads NVRTC from the directory in `RINGHOLD_NVRTC`, or from the loader's search path (`LD_LIBRARY_PATH`).
    ///
    /// # Panics
    /// If `RINGHOLD_NVRTC` is set but NVRTC does not load from there, because setting the variable requests the checks.
    pub fn find() -> Option<Nvrtc> {
        let found = Nvrtc::look();
        let folder = std::env::var_os("RINGHOLD_NVRTC");
        assert!(found.is_some() || folder.is_none(), "RINGHOLD_NVRTC={folder:?} holds none of {NAMES:?} that loads");
        found
    }

    /// Like `find`, but never panics. For callers that can work without NVRTC.
    pub fn look() -> Option<Nvrtc> {
        let folder = std::env::var_os("RINGHOLD_NVRTC").unwrap_or_default();
        NAMES.iter().find_map(|name| {
            let file = Path::new(&folder).join(name);
            // SAFETY: loading NVRTC runs nothing but its own initialisers.
            Some(Nvrtc { library: unsafe { Library::new(&file) }.ok()?, file })
        })
    }

    /// Returns the supported architectures, such as 70 for `sm_70`.
    pub fn architectures(&self) -> Vec<u32> {
        let (count, list) =
            (self.function::<Count>("nvrtcGetNumSupportedArchs"), self.function("nvrtcGetSupportedArchs"));
        let list: Symbol<Count> = list;
        let mut number = 0;
        // SAFETY: the second call writes as many numbers as the first call reports.
        let numbers = unsafe {
            assert_eq!(count(&mut number), 0);
            let mut numbers = vec![0; number as usize];
            assert_eq!(list(numbers.as_mut_ptr()), 0);
            numbers
        };
        numbers.into_iter().map(|number| number as u32).collect()
    }

    /// Compiles to machine code, with the options that Ringhold uses. Fails with the compiler's output on errors, and
    /// also on warnings.
    pub fn compile(&self, source: &str, architecture: u32) -> Result<(), String> {
        self.run(source, &format!("sm_{architecture}")).map(drop)
    }

    /// Compiles to PTX, for `ptxas`.
    pub fn ptx(&self, source: &str, architecture: u32) -> Result<Vec<u8>, String> {
        self.run(source, &format!("compute_{architecture}"))
    }

    /// Compiles the source. Returns PTX for a `compute_` architecture, and no bytes otherwise.
    fn run(&self, source: &str, architecture: &str) -> Result<Vec<u8>, String> {
        // This file adds options, and decides which warnings count.
        let options = cuda::NVRTC_OPTIONS.join(" ") + include_str!("nvrtc.rs");
        let inputs = [source, architecture, &options].map(str::as_bytes);
        cached(&self.file, &inputs, || self.run_uncached(source, architecture))
    }

    fn run_uncached(&self, source: &str, architecture: &str) -> Result<Vec<u8>, String> {
        let create: Symbol<Create> = self.function("nvrtcCreateProgram");
        let compile: Symbol<Compile> = self.function("nvrtcCompileProgram");
        let log_size: Symbol<Size> = self.function("nvrtcGetProgramLogSize");
        let log: Symbol<Text> = self.function("nvrtcGetProgramLog");
        let ptx_size: Symbol<Size> = self.function("nvrtcGetPTXSize");
        let ptx: Symbol<Text> = self.function("nvrtcGetPTX");
        let destroy: Symbol<Destroy> = self.function("nvrtcDestroyProgram");
        let source = CString::new(source).expect("no zero in generated code");
        let architecture = format!("--gpu-architecture={architecture}");
        // The PTX includes source line numbers.
        let options: Vec<CString> = (cuda::NVRTC_OPTIONS.into_iter())
            .chain([architecture.as_str()])
            .chain(architecture.contains("compute_").then_some("--generate-line-info"))
            .map(|option| CString::new(option).expect("no zero in an option"))
            .collect();
        let options: Vec<*const c_char> = options.iter().map(|option| option.as_ptr()).collect();
        let none = std::ptr::null();
        let mut program = std::ptr::null_mut();
        // SAFETY: all strings are NUL-terminated and outlive the calls. The log and PTX buffers have the sizes that
        // NVRTC reported.
        let (status, said, made) = unsafe {
            assert_eq!(create(&mut program, source.as_ptr(), c"actors.cu".as_ptr(), 0, none, none), 0);
            let status = compile(program, options.len() as c_int, options.as_ptr());
            let mut size = 0;
            assert_eq!(log_size(program, &mut size), 0);
            let mut text = vec![0u8; size.max(1)];
            assert_eq!(log(program, text.as_mut_ptr().cast()), 0);
            let mut made = Vec::new();
            if status == 0 && architecture.contains("compute_") {
                assert_eq!(ptx_size(program, &mut size), 0);
                made = vec![0u8; size];
                assert_eq!(ptx(program, made.as_mut_ptr().cast()), 0);
                // The terminating zero is not part of the PTX.
                made.pop();
            }
            destroy(&mut program);
            let text = CStr::from_bytes_until_nul(&text).map(|text| text.to_string_lossy().into_owned());
            (status, text.unwrap_or_default(), made)
        };
        // A warning that an old architecture is deprecated is not about the code.
        let of_the_code = |line: &&str| !line.trim().is_empty() && !line.contains("Architectures prior to");
        if status == 0 && said.lines().filter(of_the_code).count() == 0 {
            Ok(made)
        } else {
            Err(said.chars().take(6000).collect())
        }
    }

    fn function<T>(&self, name: &str) -> Symbol<'_, T> {
        // SAFETY: the types above match nvrtc.h, which has not changed them since CUDA 11.2.
        unsafe { self.library.get(name.as_bytes()) }.unwrap_or_else(|e| panic!("NVRTC lacks {name}: {e}"))
    }
}
