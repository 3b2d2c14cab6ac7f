//! Encodes the reason why a device host exits in its exit code, which is the only thing that its node reliably learns. A host that
//! can still write adds the cause as text.

use std::fmt;

use ringhold_kernels::gpu::class::Class;
use ringhold_kernels::gpu::xid::Xid;

use super::supervisor::{Over, Remedy};

/// The reason why a device host exited. The exit codes are fixed, so that a node and a host of different builds
/// understand each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitReason {
    /// The host was told to stop, or its node had exited.
    InOrder,
    /// The host failed for a reason that only its log contains.
    Failed,
    /// The host was not started by a node.
    Usage,
    /// The driver is missing, does not start, or failed in a call that affects only this start. Contains the class of
    /// the error.
    Driver(Class),
    /// The GPU does not meet a device's requirements, or cannot run all of the kernel's blocks at once.
    LaunchRefused,
    /// There is not enough GPU memory, or not enough host memory that can be pinned.
    OutOfMemory,
    /// There is no compiler, or it does not compile the device's program.
    NoKernel,
    /// The compiler rejects the device's program, and a retry would not help.
    NoKernelEver,
    /// A handler needs more stack than the GPU has room for.
    StackTooLarge,
    /// The driver has not returned from a call.
    NoAnswer,
    /// The kernel failed with a sticky error, after which no CUDA call works in its process. Contains the driver's code
    /// (`CUresult`), or 0 if that has no exit code.
    Sticky(i32),
    /// The GPU reported an error after which it cannot be trusted. 0 if this build does not know the error.
    Xid(u64),
    /// Rust's exit code for a panic.
    Panicked,
    /// Any other code.
    Other(i32),
}

/// Exit codes. Codes below 64 belong to the command line, and 101 means a panic.
const DRIVER: i32 = 70;
const LAUNCH_REFUSED: i32 = 71;
const OUT_OF_MEMORY: i32 = 72;
const NO_KERNEL: i32 = 73;
const DRIVER_RESOURCE: i32 = 74;
const DRIVER_PROGRAMMER: i32 = 75;
const DRIVER_FATAL: i32 = 76;
const NO_ANSWER: i32 = 77;
const NO_KERNEL_EVER: i32 = 78;
const STACK_TOO_LARGE: i32 = 79;
const STICKY: i32 = 80;
const XID: i32 = 110;
/// Each fatal Xid has a dedicated exit code.
const XIDS: [(i32, u64); 17] = [
    (111, 48),
    (112, 64),
    (113, 79),
    (114, 95),
    (115, 119),
    (116, 120),
    (117, 46),
    (118, 62),
    (119, 109),
    (120, 110),
    (121, 136),
    (122, 140),
    (123, 143),
    (124, 154),
    (125, 155),
    // Skip 126 and 127, which mean that the system could not run a program.
    (102, 156),
    (103, 158),
];
const PANICKED: i32 = 101;

/// The `CUresult` values 700 to 749, which kernels cause, map to the exit codes 150 to 199.
const OF_KERNELS: std::ops::Range<i32> = 700..750;
const OF_KERNELS_FROM: i32 = 150;
/// The `CUresult` values 200 to 255, which hardware causes, are used as exit codes unchanged.
const OF_HARDWARE: std::ops::RangeInclusive<i32> = 200..=255;

impl ExitReason {
    /// Returns the exit code for this reason.
    pub fn code(self) -> u8 {
        let code = match self {
            ExitReason::InOrder => 0,
            ExitReason::Failed => 1,
            ExitReason::Usage => 2,
            ExitReason::Driver(Class::Transient) => DRIVER,
            ExitReason::Driver(Class::Resource) => DRIVER_RESOURCE,
            ExitReason::Driver(Class::Programmer) => DRIVER_PROGRAMMER,
            ExitReason::Driver(Class::Fatal) => DRIVER_FATAL,
            ExitReason::LaunchRefused => LAUNCH_REFUSED,
            ExitReason::OutOfMemory => OUT_OF_MEMORY,
            ExitReason::NoKernel => NO_KERNEL,
            ExitReason::NoKernelEver => NO_KERNEL_EVER,
            ExitReason::StackTooLarge => STACK_TOO_LARGE,
            ExitReason::NoAnswer => NO_ANSWER,
            ExitReason::Sticky(code) if OF_KERNELS.contains(&code) => code - OF_KERNELS.start + OF_KERNELS_FROM,
            ExitReason::Sticky(code) if OF_HARDWARE.contains(&code) => code,
            ExitReason::Sticky(_) => STICKY,
            ExitReason::Xid(xid) => XIDS.iter().find(|(_, known)| *known == xid).map_or(XID, |(code, _)| *code),
            ExitReason::Panicked => PANICKED,
            ExitReason::Other(code) => code,
        };
        code as u8
    }

    /// Describes a host's exit with the cause that it has written, which may be empty.
    pub fn with_cause(self, cause: &str) -> Over {
        let how = match (self.summary(), cause) {
            ((_, None), _) | (_, "") => return self.into(),
            ((summary, Some(_)), _) => format!("{summary}: {cause}"),
        };
        Over { how, ..self.into() }
    }

    /// Returns the class of the error, if a GPU is involved.
    pub fn class(self) -> Option<Class> {
        match self {
            ExitReason::InOrder
            | ExitReason::Failed
            | ExitReason::Usage
            | ExitReason::Panicked
            | ExitReason::Other(_) => None,
            ExitReason::Driver(class) => Some(class),
            ExitReason::LaunchRefused | ExitReason::OutOfMemory | ExitReason::NoKernel | ExitReason::NoAnswer => {
                Some(Class::Resource)
            }
            ExitReason::Sticky(code) => Some(Class::of(code)),
            ExitReason::NoKernelEver | ExitReason::StackTooLarge | ExitReason::Xid(_) => Some(Class::Fatal),
        }
    }
}

/// Returns the remedy for a class of error.
fn remedy(class: Class) -> Remedy {
    match class {
        Class::Transient => Remedy::Restart,
        Class::Resource => Remedy::RestartLater,
        Class::Programmer => Remedy::Quarantine,
        Class::Fatal => Remedy::GiveUp,
    }
}

impl From<ExitReason> for Over {
    fn from(ending: ExitReason) -> Over {
        Over {
            how: ending.to_string(),
            remedy: ending.class().map_or(Remedy::Restart, remedy),
            blames: matches!(ending, ExitReason::Failed | ExitReason::Panicked)
                || ending.class() == Some(Class::Programmer),
        }
    }
}

impl From<i32> for ExitReason {
    fn from(code: i32) -> ExitReason {
        let kernels = OF_KERNELS_FROM..OF_KERNELS_FROM + OF_KERNELS.len() as i32;
        match code {
            0 => ExitReason::InOrder,
            1 => ExitReason::Failed,
            2 => ExitReason::Usage,
            DRIVER => ExitReason::Driver(Class::Transient),
            DRIVER_RESOURCE => ExitReason::Driver(Class::Resource),
            DRIVER_PROGRAMMER => ExitReason::Driver(Class::Programmer),
            DRIVER_FATAL => ExitReason::Driver(Class::Fatal),
            LAUNCH_REFUSED => ExitReason::LaunchRefused,
            OUT_OF_MEMORY => ExitReason::OutOfMemory,
            NO_KERNEL => ExitReason::NoKernel,
            NO_KERNEL_EVER => ExitReason::NoKernelEver,
            STACK_TOO_LARGE => ExitReason::StackTooLarge,
            NO_ANSWER => ExitReason::NoAnswer,
            STICKY => ExitReason::Sticky(0),
            XID => ExitReason::Xid(0),
            code if XIDS.iter().any(|known| known.0 == code) => {
                ExitReason::Xid(XIDS.iter().find(|known| known.0 == code).map_or(0, |known| known.1))
            }
            PANICKED => ExitReason::Panicked,
            code if kernels.contains(&code) => ExitReason::Sticky(code - OF_KERNELS_FROM + OF_KERNELS.start),
            code if OF_HARDWARE.contains(&code) => ExitReason::Sticky(code),
            code => ExitReason::Other(code),
        }
    }
}

/// Describes the driver error codes with which a kernel can fail (`cuda.h`).
fn meaning(code: i32) -> &'static str {
    match code {
        214 => "an uncorrectable memory error",
        220 => "an uncorrectable NVLink error",
        700 => "an access to an illegal address",
        702 => "a timeout: a handler outlasted the watchdog of the GPU's display",
        710 => "a failed assertion",
        714 => "an error in its hardware stack",
        715 => "an illegal instruction",
        716 => "an access to a misaligned address",
        717 => "an access to the wrong address space",
        718 => "a jump to an illegal address",
        719 => "a failure that the driver does not explain",
        _ => "an error that makes CUDA unusable in its process",
    }
}

impl ExitReason {
    /// Returns a description and, if that is incomplete, what the host's log adds.
    fn summary(self) -> (String, Option<&'static str>) {
        let partly = |text: &str, in_log| (text.to_string(), Some(in_log));
        let (text, in_log) = match self {
            ExitReason::InOrder => ("ended in order".into(), None),
            ExitReason::Failed => partly("failed", "says why"),
            ExitReason::Usage => ("was not started by a node".into(), None),
            ExitReason::Driver(_) => partly("the GPU's driver failed", "says in which call"),
            ExitReason::LaunchRefused => partly("the GPU cannot run the kernel", "says what it lacks"),
            ExitReason::OutOfMemory => partly("the GPU has too little memory", "has the requested size"),
            ExitReason::NoKernel => partly("there is no kernel for the GPU", "has the compiler's output"),
            ExitReason::NoKernelEver => {
                partly("the compiler refuses the device's program for the GPU", "has the compiler's output")
            }
            ExitReason::StackTooLarge => partly("a handler needs too much stack for the GPU", "names the actor"),
            ExitReason::NoAnswer => partly("the GPU does not answer", "has the unanswered call"),
            ExitReason::Sticky(0) => partly(&format!("the kernel ended in {}", meaning(0)), "has the code"),
            ExitReason::Sticky(code) => (format!("the kernel ended in {} (CUDA error {code})", meaning(code)), None),
            ExitReason::Xid(0) => partly("the GPU cannot be trusted", "says what the GPU reported"),
            ExitReason::Xid(xid) => (format!("the GPU reported {}", Xid(xid)), None),
            ExitReason::Panicked => partly("panicked", "says where"),
            ExitReason::Other(code) => (format!("exited with code {code}"), None),
        };
        (self.class().map_or(text.clone(), |class| format!("{class}: {text}")), in_log)
    }
}

impl fmt::Display for ExitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.summary() {
            (summary, Some(in_log)) => write!(f, "{summary}; its log {in_log}"),
            (summary, None) => f.write_str(&summary),
        }
    }
}

#[cfg(test)]
mod tests {
    use ringhold_kernels::gpu::xid;

    use super::*;

    #[test]
    fn every_ending_is_told_by_its_code() {
        let endings = [
            ExitReason::InOrder,
            ExitReason::Failed,
            ExitReason::Usage,
            ExitReason::LaunchRefused,
            ExitReason::OutOfMemory,
            ExitReason::NoKernel,
            ExitReason::NoKernelEver,
            ExitReason::StackTooLarge,
            ExitReason::NoAnswer,
            ExitReason::Sticky(0),
            ExitReason::Xid(0),
            ExitReason::Panicked,
        ];
        let classes = [Class::Transient, Class::Resource, Class::Programmer, Class::Fatal].map(ExitReason::Driver);
        let sticky = OF_KERNELS.chain(OF_HARDWARE).map(ExitReason::Sticky);
        let fatal = xid::KNOWN.iter().filter(|(_, class, _)| *class == Class::Fatal);
        let fatal = fatal.map(|(xid, ..)| ExitReason::Xid(*xid)).chain([ExitReason::Xid(Xid::RECOVERY_CHANGED.0)]);
        for ending in endings.into_iter().chain(classes).chain(sticky).chain(fatal) {
            assert_eq!(ExitReason::from(i32::from(ending.code())), ending);
        }
        // A code that does not fit is still known to be sticky.
        assert_eq!(ExitReason::from(i32::from(ExitReason::Sticky(999).code())), ExitReason::Sticky(0));
        assert_eq!(ExitReason::from(i32::from(ExitReason::Xid(4711).code())), ExitReason::Xid(0));
        assert_eq!(ExitReason::from(7), ExitReason::Other(7));
    }

    #[test]
    fn people_are_told_what_a_kernel_ended_in() {
        let text = ExitReason::from(i32::from(ExitReason::Sticky(700).code())).to_string();
        let said = "programmer error: the kernel ended in an access to an illegal address (CUDA error 700)";
        assert_eq!(text, said);
    }

    #[test]
    fn each_class_of_error_has_its_remedy() {
        let remedy = |ending: ExitReason| Over::from(ending).remedy;
        assert_eq!(remedy(ExitReason::Sticky(226)), Remedy::Restart);
        assert_eq!(remedy(ExitReason::OutOfMemory), Remedy::RestartLater);
        assert_eq!(remedy(ExitReason::Sticky(700)), Remedy::Quarantine);
        assert_eq!(remedy(ExitReason::Sticky(214)), Remedy::GiveUp);
        assert_eq!(
            Over::from(ExitReason::Xid(79)).how,
            "fatal error: the GPU reported Xid 79, the GPU has fallen off the bus"
        );
        assert_eq!((remedy(ExitReason::Xid(79)), remedy(ExitReason::Panicked)), (Remedy::GiveUp, Remedy::Restart));
    }
}
