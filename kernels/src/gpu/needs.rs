//! The requirements that a GPU must meet to run a device, and which of them it fails.

use std::fmt;
use std::path::PathBuf;

use serde::Serialize;

use super::budget::FREE_BYTES_MIN;
use super::compile::HOW_TO_GET_IT;
use super::driver::{Capability, Gpu, Version};

/// The oldest GPUs that can run the ring kernel: Volta's.
pub const CAPABILITY_MIN: Capability = Capability { major: 7, minor: 0 };

/// The oldest compiler that accepts the ring kernel, whose 16-byte accesses to host memory need PTX 8.4.
pub const COMPILER_MIN: Version = Version { major: 12, minor: 4 };

/// The memory that every device needs for its tables, its queues and the first actors.
pub const MEMORY_BYTES_MIN: u64 = 1 << 30;

/// The remedy for a failure that only the driver can explain.
pub const CHECK_THE_DRIVER: &str = "check `nvidia-smi` and the kernel log";

/// The requirements for a GPU on this machine.
#[derive(Clone, Debug)]
pub struct Needs {
    /// The memory that the device needs.
    pub memory_bytes: u64,
    /// The compiler that makes the device's code; `None` if there is none.
    pub compiler: Option<Toolchain>,
}

/// The capabilities of a compiler.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Toolchain {
    /// The CUDA version that the compiler belongs to.
    pub version: Version,
    /// The architectures it makes code for, as in 90 for `sm_90`.
    pub architectures: Vec<u32>,
}

/// A requirement that a GPU does not meet.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Unmet {
    Capability { has: Capability },
    CooperativeLaunch,
    Memory { needs_bytes: u64, has_bytes: u64 },
    NoCompiler,
    OldCompiler { has: Version },
    Driver { runs: Version, compiler: Version },
    Architecture { has: Capability, compiler: Toolchain },
    ComputeProhibited,
    FreeMemory { has_bytes: u64 },
    CompilerFails { file: PathBuf, why: String },
    LaunchFails { why: String },
}

/// Lists everything that keeps the GPU from running a device.
pub fn check(gpu: &Gpu, needs: &Needs) -> Vec<Unmet> {
    let mut unmet = Vec::new();
    let has = gpu.capability;
    if has < CAPABILITY_MIN {
        unmet.push(Unmet::Capability { has });
    }
    if !gpu.cooperative_launch {
        unmet.push(Unmet::CooperativeLaunch);
    }
    if gpu.memory_bytes < needs.memory_bytes {
        unmet.push(Unmet::Memory { needs_bytes: needs.memory_bytes, has_bytes: gpu.memory_bytes });
    }
    match &needs.compiler {
        None => unmet.push(Unmet::NoCompiler),
        Some(compiler) => unmet.extend(check_compiler(gpu, compiler)),
    }
    if gpu.compute_prohibited {
        unmet.push(Unmet::ComputeProhibited);
    }
    unmet
}

/// Lists everything that keeps a compiler from making code for the GPU.
pub fn check_compiler(gpu: &Gpu, compiler: &Toolchain) -> Vec<Unmet> {
    if compiler.version < COMPILER_MIN {
        return vec![Unmet::OldCompiler { has: compiler.version }];
    }
    let mut unmet = Vec::new();
    if gpu.driver.major < compiler.version.major {
        unmet.push(Unmet::Driver { runs: gpu.driver, compiler: compiler.version });
    }
    // `check` reports a GPU that is too old.
    if gpu.capability >= CAPABILITY_MIN && architecture(gpu.capability, &compiler.architectures).is_none() {
        unmet.push(Unmet::Architecture { has: gpu.capability, compiler: compiler.clone() });
    }
    unmet
}

/// Architectures of GPUs that are part of a Tegra processor (Jetson, DRIVE).
const TEGRA: [u32; 7] = [32, 53, 62, 72, 87, 101, 110];

/// Returns the architecture to compile for: the newest whose machine code the GPU runs. Code runs on GPUs of the same major
/// version and the same or a newer minor version. Tegra GPUs are the exception: they run only their own code ("Binary
/// Compatibility" in the CUDA C++ Programming Guide).
pub fn architecture(has: Capability, known: &[u32]) -> Option<u32> {
    let runs = |number: &u32| match TEGRA.contains(number) || TEGRA.contains(&has.architecture()) {
        true => *number == has.architecture(),
        false => number / 10 == has.major && number % 10 <= has.minor,
    };
    known.iter().copied().filter(runs).max()
}

impl Unmet {
    /// Returns a one-word name for machine-readable output.
    pub fn kind(&self) -> &'static str {
        match self {
            Unmet::Capability { .. } => "capability",
            Unmet::CooperativeLaunch => "cooperative_launch",
            Unmet::Memory { .. } => "memory",
            Unmet::NoCompiler => "no_compiler",
            Unmet::OldCompiler { .. } => "old_compiler",
            Unmet::Driver { .. } => "driver",
            Unmet::Architecture { .. } => "architecture",
            Unmet::ComputeProhibited => "compute_prohibited",
            Unmet::FreeMemory { .. } => "free_memory",
            Unmet::CompilerFails { .. } => "compiler_fails",
            Unmet::LaunchFails { .. } => "launch_fails",
        }
    }
}

impl fmt::Display for Unmet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mib = |bytes: &u64| bytes >> 20;
        match self {
            Unmet::Capability { has } => write!(
                f,
                "its compute capability is {has} and {CAPABILITY_MIN} is needed, for threads that wait for each other: \
                 use a GPU of the Volta generation (2017) or newer"
            ),
            Unmet::CooperativeLaunch => write!(
                f,
                "its driver does not support cooperative launches, without which the kernel's blocks could deadlock: use a GPU \
                 that is not partitioned by software, with the newest driver"
            ),
            Unmet::Memory { needs_bytes, has_bytes } => write!(
                f,
                "it has {} MiB of memory and a device needs {} MiB: use a larger GPU",
                mib(has_bytes),
                mib(needs_bytes)
            ),
            Unmet::FreeMemory { has_bytes } => write!(
                f,
                "it has {} MiB of free memory and a device needs {} MiB: stop other programs on it (`nvidia-smi` lists them)",
                mib(has_bytes),
                mib(&FREE_BYTES_MIN)
            ),
            Unmet::NoCompiler => {
                write!(f, "this machine has no compiler (NVRTC) for the GPU's code: {HOW_TO_GET_IT}")
            }
            Unmet::OldCompiler { has } => write!(
                f,
                "the compiler (NVRTC) on this machine is from CUDA {has}, but at least {COMPILER_MIN} is required: {HOW_TO_GET_IT}"
            ),
            Unmet::Driver { runs, compiler } => write!(
                f,
                "its driver supports CUDA up to {runs}, but the compiler generates code for CUDA {compiler}: install a newer \
                 driver, or a compiler from CUDA {}: {HOW_TO_GET_IT}",
                runs.major
            ),
            Unmet::Architecture { has, compiler } => write!(
                f,
                "its compute capability is {has} and the compiler, from CUDA {}, does not support it, so it needs {}: \
                 {HOW_TO_GET_IT}",
                compiler.version,
                match compiler.architectures.iter().min() {
                    Some(oldest) if has.architecture() < *oldest => "an older one",
                    _ => "a newer one",
                }
            ),
            Unmet::CompilerFails { file, why } => {
                write!(f, "the compiler {} cannot compile a small kernel: {why}; {HOW_TO_GET_IT}", file.display())
            }
            Unmet::LaunchFails { why } => write!(f, "it cannot run a small kernel: {why}; {CHECK_THE_DRIVER}"),
            Unmet::ComputeProhibited => {
                write!(f, "its compute mode prohibits all use: `nvidia-smi -i GPU -c DEFAULT` changes that")
            }
        }
    }
}

impl Serialize for Unmet {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeStruct;
        let mut unmet = serializer.serialize_struct("Unmet", 2)?;
        unmet.serialize_field("kind", self.kind())?;
        unmet.serialize_field("reason", &self.to_string())?;
        unmet.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CUDA_12_9: Version = Version { major: 12, minor: 9 };
    const CUDA_13_0: Version = Version { major: 13, minor: 0 };

    fn h100() -> Gpu {
        Gpu {
            number: 0,
            name: "NVIDIA H100 80GB HBM3".into(),
            capability: Capability { major: 9, minor: 0 },
            memory_bytes: 80 << 30,
            integrated: false,
            multiprocessors: 132,
            pci_bus_id: "0000:3b:00.0".into(),
            driver: CUDA_13_0,
            cooperative_launch: true,
            kernel_timeout: false,
            compute_prohibited: false,
            mps: Some(false),
        }
    }

    fn needs() -> Needs {
        let compiler = Toolchain { version: CUDA_12_9, architectures: vec![50, 70, 75, 80, 86, 89, 90, 100, 120] };
        Needs { memory_bytes: MEMORY_BYTES_MIN, compiler: Some(compiler) }
    }

    fn newest() -> Needs {
        let compiler = Toolchain { version: CUDA_13_0, architectures: vec![75, 80, 86, 89, 90, 100, 120] };
        Needs { compiler: Some(compiler), ..needs() }
    }

    #[test]
    fn a_data_centre_gpu_lacks_nothing() {
        assert_eq!(check(&h100(), &needs()), []);
        let exactly = Gpu {
            capability: CAPABILITY_MIN,
            memory_bytes: MEMORY_BYTES_MIN,
            driver: Version { major: 12, minor: 0 },
            ..h100()
        };
        assert_eq!(check(&exactly, &needs()), [], "a driver runs machine code of every release of its major version");
    }

    #[test]
    fn a_gpu_that_drives_a_display_lacks_nothing() {
        assert_eq!(check(&Gpu { kernel_timeout: true, ..h100() }, &needs()), []);
    }

    #[test]
    fn everything_that_is_lacking_is_named_at_once() {
        let gpu = Gpu {
            capability: Capability { major: 6, minor: 1 },
            memory_bytes: MEMORY_BYTES_MIN - 1,
            driver: Version { major: 12, minor: 8 },
            cooperative_launch: false,
            compute_prohibited: true,
            ..h100()
        };
        let unmet = check(&gpu, &newest());
        let kinds: Vec<_> = unmet.iter().map(Unmet::kind).collect();
        assert_eq!(kinds, ["capability", "cooperative_launch", "memory", "driver", "compute_prohibited"]);
        assert!(unmet[0].to_string().starts_with("its compute capability is 6.1 and 7.0 is needed"));
        assert!(unmet[2].to_string().starts_with("it has 1023 MiB of memory and a device needs 1024 MiB"));
        assert!(unmet[3].to_string().contains("CUDA up to 12.8, but the compiler generates code for CUDA 13.0"));
    }

    #[test]
    fn a_gpu_without_a_compiler_is_of_no_use() {
        assert_eq!(check(&h100(), &Needs { compiler: None, ..needs() }), [Unmet::NoCompiler]);
    }

    #[test]
    fn a_compiler_that_is_too_old_is_the_one_reason_that_it_gives() {
        let of = |minor| {
            let compiler = Toolchain { version: Version { major: 12, minor }, architectures: vec![50] };
            check(&h100(), &Needs { compiler: Some(compiler), ..needs() })
        };
        let unmet = of(3);
        assert_eq!(unmet, [Unmet::OldCompiler { has: Version { major: 12, minor: 3 } }]);
        assert!(unmet[0].to_string().contains("is from CUDA 12.3, but at least 12.4 is required"), "{}", unmet[0]);
        assert!(matches!(of(4)[..], [Unmet::Architecture { .. }]));
    }

    #[test]
    fn a_compiler_must_know_the_gpu() {
        let with = |major, minor| Gpu { capability: Capability { major, minor }, ..h100() };
        let v100 = check(&with(7, 0), &newest());
        assert!(
            v100.len() == 1 && v100[0].to_string().ends_with(&format!("needs an older one: {HOW_TO_GET_IT}")),
            "{v100:?}"
        );
        let next = check(&with(13, 0), &newest());
        assert!(
            next.len() == 1 && next[0].to_string().ends_with(&format!("needs a newer one: {HOW_TO_GET_IT}")),
            "{next:?}"
        );
    }

    #[test]
    fn code_is_made_for_the_newest_architecture_that_the_gpu_runs() {
        let known = [70, 75, 80, 86, 89, 90, 100, 120];
        let of = |major, minor| architecture(Capability { major, minor }, &known);
        assert_eq!([of(9, 0), of(8, 8), of(8, 9), of(12, 1)], [Some(90), Some(86), Some(89), Some(120)]);
        assert_eq!([of(6, 1), of(13, 0)], [None, None]);
        // Tegra GPUs and other GPUs cannot run each other's code.
        assert_eq!([of(7, 2), of(8, 7), of(11, 0)], [None, None, None]);
        assert_eq!(architecture(Capability { major: 8, minor: 7 }, &[80, 86, 87, 89]), Some(87));
        assert_eq!(architecture(Capability { major: 8, minor: 8 }, &[80, 86, 87, 89]), Some(86));
    }
}
