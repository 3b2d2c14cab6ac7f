//! Xids: the numbers with which NVIDIA's kernel driver reports what happened to a GPU, whichever process it concerns.
//!
//! The names and the recommended actions come from NVIDIA's "Xid Errors" and its Xid catalog.

use std::fmt;

use super::class::Class;

/// An error report about a GPU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Xid(pub u64);

/// The Xids that are relevant to a device.
pub const KNOWN: [(u64, Class, &str); 25] = [
    (13, Class::Programmer, "a kernel did what it may not"),
    (31, Class::Programmer, "a kernel accessed memory that is not its own"),
    (43, Class::Programmer, "it stopped the work of a process that had failed"),
    (45, Class::Transient, "it cleaned up after a process that had failed or was killed"),
    (46, Class::Fatal, "it has stopped processing"),
    (48, Class::Fatal, "its memory had an error of two bits, which cannot be corrected"),
    (62, Class::Fatal, "a microcontroller of it has halted"),
    (63, Class::Transient, "a faulty part of its memory is noted, and is replaced at its next reset"),
    (64, Class::Fatal, "a faulty part of its memory could not be noted for replacement"),
    (74, Class::Transient, "an error of NVLink"),
    (79, Class::Fatal, "it has fallen off the bus"),
    (92, Class::Transient, "its memory has many errors of one bit, which are corrected"),
    (94, Class::Transient, "an error of its memory that ends the process that met it, and no other"),
    (95, Class::Fatal, "an error of its memory that may have reached any process"),
    (109, Class::Fatal, "it did not switch from one process's work to another's in time"),
    (110, Class::Fatal, "a security fault"),
    (119, Class::Fatal, "its system processor (GSP) did not answer the driver"),
    (120, Class::Fatal, "an error of its system processor (GSP)"),
    (136, Class::Fatal, "an NVLink could not be trained"),
    (140, Class::Fatal, "an error of its memory that it has not recovered from"),
    (143, Class::Fatal, "it could not be initialized"),
    (154, Class::Transient, "the driver asks for another recovery of it than before"),
    (155, Class::Fatal, "an NVLink went down while it was in use"),
    (156, Class::Fatal, "a faulty part of it is retired, which takes effect at its next reset"),
    (158, Class::Fatal, "it has not answered the driver in time"),
];

impl Xid {
    pub const OFF_THE_BUS: Xid = Xid(79);
    /// This Xid follows others and does not say what happened. NVML reports which recovery the driver now requests: see
    /// [`Events::recovery`](super::nvml::Events::recovery).
    pub const RECOVERY_CHANGED: Xid = Xid(154);

    fn known(self) -> Option<(Class, &'static str)> {
        KNOWN.iter().find(|(number, ..)| *number == self.0).map(|(_, class, meaning)| (*class, *meaning))
    }

    /// Returns the class. An unknown Xid is transient, so it ends nothing by itself.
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
        assert_eq!(Xid(79).to_string(), "Xid 79, it has fallen off the bus");
    }
}
