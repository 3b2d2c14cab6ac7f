//! Machine code that can be loaded into any process of the binary that generated it.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use ringhold_actor::untyped::{Layout, Service};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::mm::{MapFlags, ProtFlags, mmap};
use serde::{Deserialize, Serialize};

/// The code and the constants of a source file.
#[derive(Default, Serialize, Deserialize)]
pub struct Image {
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
    /// The offsets of the addresses in the code. Each holds a number to which its target's address is added.
    pub relocations: Vec<(usize, Target)>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Target {
    /// An offset in the image.
    Own(usize),
    Service(Service),
    /// The layout of the file's actor type with this index.
    Layout(usize),
}

impl Image {
    /// Maps the image for the rest of the process's life, and returns its address.
    ///
    /// No page is ever writable: the code is written through a file in memory. So this also works where a process may not make
    /// its own memory executable, as under systemd's `MemoryDenyWriteExecute`.
    pub fn map(mut self, layouts: &'static [Layout]) -> io::Result<*const u8> {
        let file = File::from(memfd_create("ringhold-code", MemfdFlags::CLOEXEC)?);
        let protection = ProtFlags::READ | ProtFlags::EXEC;
        // SAFETY: a new mapping at an address that the kernel chooses. It is not touched until the file is written.
        let start = unsafe { mmap(std::ptr::null_mut(), self.bytes.len(), protection, MapFlags::SHARED, &file, 0) }?;
        for (at, target) in self.relocations {
            let address = match target {
                Target::Own(offset) => start.expose_provenance() + offset,
                Target::Service(service) => service.address(),
                Target::Layout(index) => std::ptr::from_ref(&layouts[index]).expose_provenance(),
            };
            let word = self.bytes[at..].first_chunk_mut().expect("an address lies inside the code");
            *word = usize::from_le_bytes(*word).wrapping_add(address).to_le_bytes();
        }
        file.write_all_at(&self.bytes, 0)?;
        Ok(start.cast())
    }
}
