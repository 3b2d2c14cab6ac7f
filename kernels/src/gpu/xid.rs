//! Xids: the numbers with which NVIDIA's kernel driver reports a GPU's errors, in any process.
//!
//! The names and the recommended actions come from NVIDIA's "Xid Errors" and its Xid catalog.

use std::fmt;

use super::class::Class;

/// An error report about a GPU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Xid(pub u64);

/// The Xids that are relevant to a device.
pub const KNOWN: [(u64, Class, &str); 25] = [
    (13, Class::Programmer, "a kernel raised an exception"),
    (31, Class::Programmer, "a kernel accessed an invalid address"),
    (43, Class::Programmer, "the GPU stopped the work of a failed process"),
    (45, Class::Transient, "the GPU cleaned up after a process that failed or was killed"),
    (46, Class::Fatal, "the GPU has stopped processing"),
    (48, Class::Fatal, "an uncorrectable double-bit ECC error"),
    (62, Class::Fatal, "an internal microcontroller has halted"),
    (63, Class::Transient, "faulty memory was recorded, and will be remapped at the next reset"),
    (64, Class::Fatal, "faulty memory could not be recorded for remapping"),
    (74, Class::Transient, "an NVLink error"),
    (79, Class::Fatal, "the GPU has fallen off the bus"),
    (92, Class::Transient, "a high rate of corrected single-bit ECC errors"),
    (94, Class::Transient, "a contained memory error, which affects only one process"),
    (95, Class::Fatal, "an uncontained memory error, which may affect any process"),
    (109, Class::Fatal, "a context switch timed out"),
    (110, Class::Fatal, "a security fault"),
    (119, Class::Fatal, "the GPU's system processor (GSP) did not answer the driver"),
    (120, Class::Fatal, "an error in the GPU's system processor (GSP)"),
    (136, Class::Fatal, "an NVLink could not be trained"),
    (140, Class::Fatal, "an unrecovered ECC error"),
    (143, Class::Fatal, "the GPU could not be initialized"),
    (154, Class::Transient, "the recovery action that the driver requires has changed"),
    (155, Class::Fatal, "an NVLink went down while it was in use"),
    (156, Class::Fatal, "a faulty part of the GPU will be retired at the next reset"),
    (158, Class::Fatal, "the GPU has not answered the driver in time"),
];

impl Xid {
    /// The GPU has fallen off the bus.
    pub const OFF_THE_BUS: Xid = Xid(79);
    /// This Xid follows others and does not describe an error. NVML reports which recovery the driver now requests: see
    /// [`Events::recovery`](super::nvml::Events::recovery).
    pub const RECOVERY_CHANGED: Xid = Xid(154);

    fn known(self) -> Option<(Class, &'static str)> {
        KNOWN.iter().find(|(number, ..)| *number == self.0).map(|(_, class, meaning)| (*class, *meaning))
    }

    /// Returns the class. An unknown Xid is transient, so it does not stop the device.
    pub fn class(self) -> Class {
        self.known().map_or(Class::Transient, |(class, _)| class)
    }
}

impl fmt::Display for Xid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let meaning = self.known().map_or("which NVIDIA's list of Xids explains", |(_, meaning)| meaning);
        write!(f, "Xid {}, {meaning}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gpu_that_cannot_be_trusted_is_told_from_a_kernel_that_is_wrong() {
        let of = |class| KNOWN.iter().filter(|known| known.1 == class).map(|known| known.0).collect::<Vec<_>>();
        let fatal = [46, 48, 62, 64, 79, 95, 109, 110, 119, 120, 136, 140, 143, 155, 156, 158];
        assert_eq!(of(Class::Fatal), fatal, "after each of them NVIDIA asks for a reset, at least");
        assert_eq!(of(Class::Programmer), [13, 31, 43]);
        assert_eq!((Xid(7).class(), Xid(79).class()), (Class::Transient, Class::Fatal));
        assert_eq!(Xid(79).to_string(), "Xid 79, the GPU has fallen off the bus");
    }
}
