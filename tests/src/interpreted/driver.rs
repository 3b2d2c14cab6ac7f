//! A fake CUDA driver and compiler, with this process's interpreter as the GPU. It tests a node's production code path,
//! from compilation to the exit of a device host. The C side is in `kernels/tests/fake/ptx.c`.

use std::ffi::{CStr, CString, c_char, c_int};
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, ExitCode, Output, Stdio};
use std::sync::Arc;

use ringhold_ptx::{Machine, Module, Options, Range};

use super::ARCHITECTURE;
use crate::differential::nvrtc::Nvrtc;

/// The environment variables through which the driver finds [`FUNCTIONS`], and those functions find NVIDIA's compiler.
const FUNCTIONS_VARIABLE: &str = "FAKE_PTX";
const NVRTC_VARIABLE: &str = "FAKE_PTX_NVRTC";
/// The variable that plants a fault: a text in the C++, and on a second line its replacement.
pub const PLANTED_VARIABLE: &str = "FAKE_PTX_PLANTED";
/// The driver logs this when a launch exceeds its watchdog's limit.
pub const WATCHDOG_FIRED: &str = "the watchdog has fired";

/// `Range` of `ptx.c`. Some entries of the list are empty.
#[repr(C)]
struct Given {
    from: u64,
    to: u64,
    is_host: c_int,
}
const GIVEN: usize = 8;

#[repr(C)]
struct Functions {
    compile: unsafe extern "C" fn(*const c_char, *mut *mut c_char, *mut *mut c_char) -> c_int,
    load: unsafe extern "C" fn(*const c_char) -> *const Module,
    unload: unsafe extern "C" fn(*const Module),
    variable: unsafe extern "C" fn(*const Module, *const c_char, *mut usize) -> u64,
    parameters: unsafe extern "C" fn(*const Module, *const c_char) -> c_int,
    run: unsafe extern "C" fn(*const Module, *const c_char, u32, u32, *const u64, *const Given) -> c_int,
}

static FUNCTIONS: Functions = Functions { compile, load, unload, variable, parameters, run };

/// The driver's error code for an illegal operation in a kernel, and the compiler's error code for a rejected program.
const ILLEGAL_ADDRESS: c_int = 700;
const REFUSED: c_int = 6;

/// Publishes the interpreter's functions to a fake driver that this process loads.
///
/// # Safety
/// No other thread may be running yet.
pub unsafe fn serve() {
    // SAFETY: the caller guarantees it.
    unsafe { std::env::set_var(FUNCTIONS_VARIABLE, (&raw const FUNCTIONS as usize).to_string()) };
}

/// Writes the driver and the compiler to a directory, and makes a command load them from there. The command must call
/// [`serve`]. `nvrtc` is the directory with NVIDIA's compiler, and `defines` describe the GPU.
///
/// # Panics
/// If there is no C compiler.
pub fn install(folder: &Path, nvrtc: &Path, defines: &[&str], command: &mut Command) {
    let nvrtc = nvrtc.canonicalize().unwrap_or_else(|e| panic!("{}: {e}", nvrtc.display()));
    let library = folder.join("libcuda.so.1");
    let compiled = Command::new("cc")
        .args(["-shared", "-fPIC", "-pthread"])
        .args(defines.iter().map(|define| format!("-D{define}")))
        .arg("-o")
        .arg(&library)
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../kernels/tests/fake/ptx.c"))
        .status();
    assert!(compiled.expect("cc runs").success());
    std::fs::copy(&library, folder.join("libnvrtc.so.12")).expect("a folder that can be written to");
    command.env("LD_LIBRARY_PATH", folder).env("RINGHOLD_NVRTC", folder).env(NVRTC_VARIABLE, nvrtc);
    command.env_remove("CUDA_VISIBLE_DEVICES");
}

/// Returns a C string that the driver keeps.
fn text(of: impl Into<Vec<u8>>) -> *mut c_char {
    CString::new(of).unwrap_or_default().into_raw()
}

/// The role in which [`serve`]'s program is started to compile its input.
pub const COMPILER: &str = "compile-ptx";

/// Compiles standard input to PTX on standard output. NVRTC uses any driver that it finds, and crashes on a fake one.
/// So this runs in a separate process, which finds none.
pub fn compile_here() -> ExitCode {
    let mut source = String::new();
    let read = std::io::stdin().read_to_string(&mut source).map_err(|e| e.to_string());
    if let Some((text, instead)) = std::env::var(PLANTED_VARIABLE).unwrap_or_default().split_once('\n') {
        source = source.replace(text, instead);
    }
    let nvrtc = read.and_then(|_| Nvrtc::look().ok_or_else(|| "there is no NVRTC".to_owned()));
    let (said, status) = match nvrtc.and_then(|nvrtc| nvrtc.ptx(&source, ARCHITECTURE)) {
        Ok(ptx) => (ptx, ExitCode::SUCCESS),
        Err(why) => (why.into_bytes(), ExitCode::FAILURE),
    };
    std::io::stdout().write_all(&said).map_or(ExitCode::FAILURE, |()| status)
}

fn compile_apart(source: &[u8]) -> std::io::Result<Output> {
    let mut compiler = Command::new(std::env::current_exe()?)
        .arg(COMPILER)
        .current_dir("/")
        .env("RINGHOLD_NVRTC", std::env::var_os(NVRTC_VARIABLE).unwrap_or_default())
        .env_remove("LD_LIBRARY_PATH")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    compiler.stdin.take().expect("it was asked for").write_all(source)?;
    compiler.wait_with_output()
}

unsafe extern "C" fn compile(source: *const c_char, ptx: *mut *mut c_char, log: *mut *mut c_char) -> c_int {
    // SAFETY: the driver passes a C string, and valid output pointers for two more strings.
    let (source, ptx, log) = unsafe { (CStr::from_ptr(source), &mut *ptx, &mut *log) };
    match compile_apart(source.to_bytes()) {
        Ok(output) if output.status.success() => (*ptx, *log) = (text(output.stdout), text("")),
        Ok(output) => *log = text(output.stdout),
        Err(why) => *log = text(why.to_string()),
    }
    if ptx.is_null() { REFUSED } else { 0 }
}

unsafe extern "C" fn load(ptx: *const c_char) -> *const Module {
    // SAFETY: the driver passes the output of `compile`.
    match Module::read(&unsafe { CStr::from_ptr(ptx) }.to_string_lossy()) {
        Ok(module) => Arc::into_raw(Arc::new(module)),
        Err(why) => {
            eprintln!("the interpreter cannot read the program: {why}");
            std::ptr::null()
        }
    }
}

unsafe extern "C" fn unload(module: *const Module) {
    // SAFETY: the module was loaded, and is unloaded only once.
    drop(unsafe { Arc::from_raw(module) });
}

unsafe extern "C" fn variable(module: *const Module, name: *const c_char, bytes: *mut usize) -> u64 {
    // SAFETY: the driver passes a loaded module, a C string, and a valid output pointer for a number.
    let (module, name, bytes) = unsafe { (&*module, CStr::from_ptr(name).to_string_lossy(), &mut *bytes) };
    let (at, size) = module.variable(&name).unwrap_or_default();
    *bytes = size;
    at
}

unsafe extern "C" fn parameters(module: *const Module, kernel: *const c_char) -> c_int {
    // SAFETY: the driver passes a loaded module and a C string.
    let (module, kernel) = unsafe { (&*module, CStr::from_ptr(kernel).to_string_lossy()) };
    module.parameters(&kernel).unwrap_or(0) as c_int
}

unsafe extern "C" fn run(
    module: *const Module,
    kernel: *const c_char,
    blocks: u32,
    threads: u32,
    arguments: *const u64,
    given: *const Given,
) -> c_int {
    // SAFETY: the driver passes a module that stays loaded until the kernel ends, a C string, five arguments, and its
    // list of memory.
    let (module, kernel, arguments, given) = unsafe {
        Arc::increment_strong_count(module);
        let (arguments, given) = (std::slice::from_raw_parts(arguments, 5), std::slice::from_raw_parts(given, GIVEN));
        (Arc::from_raw(module), CStr::from_ptr(kernel).to_string_lossy(), arguments, given)
    };
    let range = |given: &Given| Range { from: given.from, to: given.to, is_host: given.is_host != 0 };
    let ranges: Vec<Range> = given.iter().filter(|given| given.to != 0).map(range).collect();
    // SAFETY: the driver keeps the memory for as long as its kernels run.
    let machine =
        unsafe { Machine::launch(module, &kernel, (blocks, threads), arguments, &ranges, Options::beside_the_host(1)) };
    match machine
        .map_err(|why| why.to_string())
        .and_then(|mut machine| machine.run().map_err(|fault| fault.to_string()))
    {
        Ok(()) => 0,
        Err(why) => {
            eprintln!("the kernel ended: {why}");
            ILLEGAL_ADDRESS
        }
    }
}
