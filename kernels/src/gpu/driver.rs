//! The GPUs of this machine, or why there are none.

use std::ffi::{CStr, c_char, c_int};
use std::fmt;
use std::mem::{ManuallyDrop, transmute};
use std::path::PathBuf;

use cudarc::driver::sys::{self, CUcomputemode, CUdevice, CUdevice_attribute as Attribute, CUresult};
use libloading::Library;
use serde::Serialize;

use super::library::{self, NotFound, Symbol, symbols};

/// The library names to try, in this order.
pub const LIBRARIES: [&str; 2] = ["libcuda.so.1", "libcuda.so"];

/// The oldest driver that Ringhold has been written for.
pub const OLDEST: Version = Version { major: 12, minor: 0 };

symbols! {
    /// The driver functions that are needed before any kernel runs.
    struct Calls {
        cuInit,
        cuDriverGetVersion,
        cuGetErrorName,
        cuGetErrorString,
        cuDeviceGetCount,
        cuDeviceGet,
        cuDeviceGetName,
        cuDeviceGetAttribute,
        cuDeviceGetPCIBusId,
        cuDeviceTotalMem_v2,
        cuDevicePrimaryCtxRetain,
        cuDevicePrimaryCtxRelease_v2,
        cuCtxPushCurrent_v2,
        cuCtxPopCurrent_v2,
        cuMemGetInfo_v2,
    }
}

pub(super) const SUCCESS: c_int = CUresult::CUDA_SUCCESS as c_int;
pub(super) const OUT_OF_MEMORY: c_int = CUresult::CUDA_ERROR_OUT_OF_MEMORY as c_int;
const NO_DEVICE: c_int = CUresult::CUDA_ERROR_NO_DEVICE as c_int;

/// A loaded driver that is ready for queries.
pub struct Driver {
    calls: Calls,
    library: ManuallyDrop<Library>,
    file: PathBuf,
    /// The newest CUDA version that it supports.
    pub version: Version,
    /// The driver's own release, such as 580.65.06, if the system reports it.
    pub release: Option<String>,
}

/// A CUDA version: one that a driver supports, or that a compiler belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Version {
    /// The major version.
    pub major: u32,
    /// The minor version.
    pub minor: u32,
}

/// A GPU's compute capability; `sm_90` is 9.0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Capability {
    /// The major version.
    pub major: u32,
    /// The minor version.
    pub minor: u32,
}

/// A GPU, as its driver describes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Gpu {
    /// Its number among the GPUs that this process may see, from 0: the N of `cuda:N`.
    pub number: u32,
    /// The product name.
    pub name: String,
    /// The compute capability.
    pub capability: Capability,
    /// The total size of its memory.
    pub memory_bytes: u64,
    /// Whether its memory is the machine's RAM, as on a Jetson or a DGX Spark.
    pub integrated: bool,
    /// Streaming multiprocessors.
    pub multiprocessors: u32,
    /// `0000:3b:00.0`
    pub pci_bus_id: String,
    /// The newest CUDA version that its driver supports.
    pub driver: Version,
    /// Whether all blocks of a kernel can be made to run at once.
    pub cooperative_launch: bool,
    /// Whether the driver kills long-running kernels, because the GPU drives a display.
    pub kernel_timeout: bool,
    /// Whether the machine's owner has prohibited computing on it.
    pub compute_prohibited: bool,
    /// Whether kernels of several processes run on it side by side, through NVIDIA's Multi-Process Service. Otherwise they take
    /// turns. `None` if the driver is too old to report it.
    pub mps: Option<bool>,
}

/// Why no GPU is available.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Absent {
    #[error(
        "cannot find an NVIDIA driver: {0}; install one, and add its directory to LD_LIBRARY_PATH if it is in an unusual location"
    )]
    NoLibrary(NotFound),
    #[error(
        "the driver library {} lacks {}: it is broken, or older than CUDA {OLDEST}; reinstall the NVIDIA driver",
        library.display(), missing.join(", ")
    )]
    Broken { library: PathBuf, missing: Vec<&'static str> },
    #[error("the NVIDIA driver supports CUDA up to {0}, but Ringhold needs {OLDEST}: install a newer driver")]
    Old(Version),
    #[error("cannot initialize the NVIDIA driver: {0}; check `nvidia-smi` and the kernel log")]
    NotStarted(Error),
    #[error("the NVIDIA driver sees no GPU{}", match .0 {
        Some(visible) => format!(": CUDA_VISIBLE_DEVICES={visible:?} hides them, or there are none"),
        None => String::new(),
    })]
    NoGpu(Option<String>),
}

/// An error that a driver call returned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{call} failed with {code}{}", if .said.is_empty() { String::new() } else { format!(" ({said})") })]
pub struct Error {
    /// The name of the function.
    pub call: &'static str,
    /// `CUresult`
    pub code: i32,
    /// The driver's description of the code, if it has one.
    pub said: String,
}

impl Gpu {
    /// Corrects the free memory that the driver reports. For an integrated GPU, the driver counts the page cache as used.
    pub(super) fn available_bytes(&self, free_bytes: u64) -> u64 {
        let meminfo = self.integrated.then(|| std::fs::read_to_string("/proc/meminfo").ok()).flatten();
        let available = meminfo.as_deref().and_then(available_ram_bytes).unwrap_or(0);
        free_bytes.max(available.min(self.memory_bytes))
    }
}

fn available_ram_bytes(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    line.split_whitespace().next()?.parse::<u64>().ok().map(|kib| kib << 10)
}

impl Error {
    /// Returns whether the call failed for lack of memory.
    pub fn is_out_of_memory(&self) -> bool {
        self.code == OUT_OF_MEMORY
    }

    /// Returns whether the error is sticky: after a kernel's error, every later call in this process returns that error too.
    pub fn is_sticky(&self) -> bool {
        matches!(self.code, 214 | 220 | 226 | 700 | 702 | 709 | 710 | 714..=719)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

impl fmt::Display for Capability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

impl Capability {
    /// Returns the architecture's number: 90 for `sm_90`.
    pub fn architecture(self) -> u32 {
        self.major * 10 + self.minor
    }
}

/// Calls a driver function from a table, by name.
macro_rules! call {
    ($driver:expr, $calls:expr, $name:ident($($argument:expr),* $(,)?)) => {
        $driver.result(stringify!($name), $crate::gpu::library::number_of!(sys, $calls, $name($($argument),*)))
    };
}
pub(super) use call;

impl Driver {
    /// Loads and starts the driver.
    pub fn open() -> Result<Driver, Absent> {
        Driver::load(LIBRARIES.map(PathBuf::from))
    }

    /// Loads and starts the first of these files that loads, which must be NVIDIA's driver.
    pub fn load(files: impl IntoIterator<Item = PathBuf>) -> Result<Driver, Absent> {
        let (library, file) = library::open(files).map_err(Absent::NoLibrary)?;
        let calls = match Calls::load(&library) {
            Ok(calls) => calls,
            Err(missing) => return Err(Absent::Broken { library: file, missing }),
        };
        let release = std::fs::read_to_string("/sys/module/nvidia/version").ok();
        let release = release.map(|text| text.trim().to_string()).filter(|text| !text.is_empty());
        let mut driver = Driver { calls, library, file, version: Version { major: 0, minor: 0 }, release };
        // Check the version first: the driver reports it before it is started, and one that is too old may fail to start.
        let mut version = 0;
        call!(driver, driver.calls, cuDriverGetVersion(&mut version)).map_err(Absent::NotStarted)?;
        driver.version = version_of(version);
        if driver.version < OLDEST {
            return Err(Absent::Old(driver.version));
        }
        match call!(driver, driver.calls, cuInit(0)) {
            Ok(()) => Ok(driver),
            Err(e) if e.code == NO_DEVICE => Err(no_gpu()),
            Err(e) => Err(Absent::NotStarted(e)),
        }
    }

    /// Lists every GPU that this process may see, in the driver's order. A GPU that does not answer does not affect the others.
    ///
    /// # Errors
    /// If there are none.
    pub fn gpus(&self) -> Result<Vec<Result<Gpu, Error>>, Absent> {
        let mut count = 0;
        call!(self, self.calls, cuDeviceGetCount(&mut count)).map_err(Absent::NotStarted)?;
        if count <= 0 {
            return Err(no_gpu());
        }
        Ok((0..count).map(|number| self.gpu(number)).collect())
    }

    fn gpu(&self, number: c_int) -> Result<Gpu, Error> {
        let device = self.device(number)?;
        let (mut name, mut bus_id) = ([0u8; 256], [0u8; 64]);
        // Pass one byte less than the buffer's size, so that the last byte stays zero whatever the driver writes.
        call!(self, self.calls, cuDeviceGetName(name.as_mut_ptr().cast(), 255, device))?;
        call!(self, self.calls, cuDeviceGetPCIBusId(bus_id.as_mut_ptr().cast(), 63, device))?;
        let mut memory_bytes = 0;
        call!(self, self.calls, cuDeviceTotalMem_v2(&mut memory_bytes, device))?;
        let attribute = |which| self.attribute(device, which);
        let pci_bus_id = text(&bus_id).to_ascii_lowercase();
        Ok(Gpu {
            number: number as u32,
            name: text(&name),
            capability: Capability {
                major: attribute(Attribute::CU_DEVICE_ATTRIBUTE_COMPUTE_CAPABILITY_MAJOR)? as u32,
                minor: attribute(Attribute::CU_DEVICE_ATTRIBUTE_COMPUTE_CAPABILITY_MINOR)? as u32,
            },
            memory_bytes: memory_bytes as u64,
            integrated: attribute(Attribute::CU_DEVICE_ATTRIBUTE_INTEGRATED)? != 0,
            multiprocessors: attribute(Attribute::CU_DEVICE_ATTRIBUTE_MULTIPROCESSOR_COUNT)? as u32,
            pci_bus_id,
            driver: self.version,
            cooperative_launch: attribute(Attribute::CU_DEVICE_ATTRIBUTE_COOPERATIVE_LAUNCH)? != 0,
            kernel_timeout: attribute(Attribute::CU_DEVICE_ATTRIBUTE_KERNEL_EXEC_TIMEOUT)? != 0,
            compute_prohibited: attribute(Attribute::CU_DEVICE_ATTRIBUTE_COMPUTE_MODE)?
                == CUcomputemode::CU_COMPUTEMODE_PROHIBITED as c_int,
            mps: attribute(Attribute::CU_DEVICE_ATTRIBUTE_MPS_ENABLED).ok().map(|value| value != 0),
        })
    }

    /// Returns a GPU's free memory, in bytes. The query takes some tenths of a second. Meanwhile it occupies some of that memory,
    /// because this process becomes a user of the GPU.
    pub fn memory_free_bytes(&self, gpu: &Gpu) -> Result<u64, Error> {
        let device = self.device(gpu.number as c_int)?;
        let mut context = std::ptr::null_mut();
        call!(self, self.calls, cuDevicePrimaryCtxRetain(&mut context, device))?;
        let (mut free, mut total) = (0, 0);
        let asked = call!(self, self.calls, cuCtxPushCurrent_v2(context)).and_then(|()| {
            let asked = call!(self, self.calls, cuMemGetInfo_v2(&mut free, &mut total));
            asked.and(call!(self, self.calls, cuCtxPopCurrent_v2(&mut context)))
        });
        asked.and(call!(self, self.calls, cuDevicePrimaryCtxRelease_v2(device)))?;
        Ok(gpu.available_bytes(free as u64))
    }

    pub(super) fn attribute(&self, device: CUdevice, which: Attribute) -> Result<c_int, Error> {
        let mut value = 0;
        call!(self, self.calls, cuDeviceGetAttribute(&mut value, which, device)).map(|()| value)
    }

    /// Loads a further table of functions, which discovering the GPUs does not need.
    pub(super) fn more<T>(&self, load: fn(&Library) -> Result<T, Vec<&'static str>>) -> Result<T, Absent> {
        load(&self.library).map_err(|missing| Absent::Broken { library: self.file.clone(), missing })
    }

    pub(super) fn device(&self, number: c_int) -> Result<CUdevice, Error> {
        let mut device = 0;
        call!(self, self.calls, cuDeviceGet(&mut device, number)).map(|()| device)
    }

    pub(super) fn result(&self, call: &'static str, code: c_int) -> Result<(), Error> {
        if code == SUCCESS {
            return Ok(());
        }
        let say = |ask: Symbol| {
            let mut said = std::ptr::null();
            // SAFETY: both functions have this signature, with the code passed as a number here too. The driver writes either a
            // pointer to a zero-terminated string of its own, or nothing.
            unsafe {
                let ask = transmute::<Symbol, unsafe extern "C" fn(c_int, *mut *const c_char) -> c_int>(ask);
                (ask(code, &mut said) == SUCCESS && !said.is_null())
                    .then(|| CStr::from_ptr(said).to_string_lossy().into_owned())
            }
        };
        let said = [say(self.calls.cuGetErrorName), say(self.calls.cuGetErrorString)];
        Err(Error { call, code, said: said.into_iter().flatten().collect::<Vec<_>>().join(": ") })
    }
}

fn no_gpu() -> Absent {
    Absent::NoGpu(std::env::var("CUDA_VISIBLE_DEVICES").ok())
}

/// Decodes a version number: 12090 is 12.9.
pub(super) fn version_of(number: c_int) -> Version {
    let number = number.max(0) as u32;
    Version { major: number / 1000, minor: number % 1000 / 10 }
}

/// Returns the text before the first zero byte.
fn text(bytes: &[u8]) -> String {
    let end = bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len());
    String::from_utf8_lossy(&bytes[..end]).trim().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn available_memory_includes_the_page_cache() {
        assert_eq!(available_ram_bytes("MemFree:  100 kB\nMemAvailable:    2048 kB\n"), Some(2 << 20));
        assert_eq!(available_ram_bytes("MemFree:  100 kB\n"), None);
    }

    #[test]
    fn versions_are_read_as_cuda_writes_them() {
        assert_eq!(version_of(12090), Version { major: 12, minor: 9 });
        assert_eq!(version_of(13000).to_string(), "13.0");
        assert_eq!(version_of(-5).to_string(), "0.0");
        assert_eq!(Capability { major: 12, minor: 1 }.architecture(), 121);
    }
}
