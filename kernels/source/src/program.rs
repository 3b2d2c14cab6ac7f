//! A compiled source file, and its registration in a process.
//!
//! The encoded form passes from the compiling process to a node, and from there to its device hosts. It is never stored, and has
//! no version: all of them run the same binary.

use std::fs::File;
use std::io::{self, Write};
use std::mem::transmute;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use ringhold_actor::cause::Causes;
use ringhold_actor::id::TypeId;
use ringhold_actor::registry::{self, ActorType, HasTimer, HeapUse, Load, Registry, Run, Store};
use ringhold_actor::schema::Schema;
use ringhold_actor::schema::packed::Packing;
use ringhold_actor::schema::packed::payload::Codec;
use ringhold_actor::untyped::Layout;
use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
use serde::{Deserialize, Serialize};

use crate::formers::{self, Described};
use crate::image::Image;

/// The actor types of a source file, compiled for this machine.
#[derive(Serialize, Deserialize)]
pub struct Program {
    pub(crate) types: Vec<CompiledType>,
    pub(crate) layouts: Vec<Layout>,
    pub(crate) image: Image,
}

/// The parts of an [`ActorType`] that cannot be derived from its schema.
#[derive(Serialize, Deserialize)]
pub(crate) struct CompiledType {
    pub schema: Schema,
    pub version: u32,
    pub formers: Vec<Described>,
    pub module: String,
    pub event_bytes: Option<usize>,
    pub receivers: Vec<TypeId>,
    pub undoes_effects: bool,
    pub defers: bool,
    pub stack_bytes: usize,
    pub cuda_spare_bytes: usize,
    pub cuda_types: String,
    pub cuda_functions: String,
    pub log_lines: Vec<String>,
    pub causes: Causes,
    pub heap: Option<HeapUse>,
    /// The offsets of `run`, `store` and `load` in the image.
    pub entries: [usize; 3],
}

/// Why a program was not registered.
#[derive(Debug, thiserror::Error)]
pub enum RegisterError {
    /// One of its types conflicts with a registered one.
    #[error(transparent)]
    Conflict(#[from] registry::Error),
    /// The operating system refused memory for the code.
    #[error("cannot load the machine code into memory: {0}")]
    Memory(#[from] io::Error),
}

impl Program {
    /// Reads the program from the file of [`Registry::compiled_source`]. Several processes may do so at once.
    ///
    /// # Errors
    /// If the file cannot be read, or contains something else.
    pub fn read(file: &File) -> io::Result<Program> {
        let mut bytes = vec![0; file.metadata()?.len() as usize];
        file.read_exact_at(&mut bytes, 0)?;
        Ok(bincode::serde::decode_from_slice(&bytes, bincode::config::standard()).map_err(io::Error::other)?.0)
    }

    /// Loads the code and adds the types to the registry. Their memory is never freed.
    ///
    /// # Errors
    /// See [`RegisterError`].
    ///
    /// # Safety
    /// The program must have been compiled by this binary, on this machine.
    pub unsafe fn register(self, registry: &mut Registry) -> Result<(), RegisterError> {
        let file = self.sealed_file()?;
        let layouts: &[Layout] = self.layouts.leak();
        let code = self.image.map(layouts)?;
        // SAFETY: the caller's.
        let types =
            self.types.into_iter().zip(layouts).map(|(compiled, layout)| unsafe { compiled.into_type(code, layout) });
        Ok(registry.add_source(types.collect(), Some(file.into()))?)
    }

    fn sealed_file(&self) -> io::Result<File> {
        let mut file = File::from(memfd_create("ringhold-actors", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?);
        file.write_all(&bincode::serde::encode_to_vec(self, bincode::config::standard()).map_err(io::Error::other)?)?;
        fcntl_add_seals(&file, SealFlags::WRITE | SealFlags::SHRINK | SealFlags::GROW | SealFlags::SEAL)?;
        Ok(file)
    }
}

impl CompiledType {
    /// # Safety
    /// The image of this type's program is mapped at `code`.
    unsafe fn into_type(self, code: *const u8, layout: &'static Layout) -> ActorType {
        let [run, store, load] = self.entries.map(|offset| code.wrapping_add(offset));
        let log_lines: Vec<&str> = self.log_lines.into_iter().map(|line| &*line.leak()).collect();
        let schema = self.schema;
        ActorType {
            type_id: schema.type_id(),
            layout_hash: schema.layout_hash(),
            version: self.version,
            formers: formers::versions(&schema, self.formers),
            module: self.module.leak(),
            state_bytes: schema.state.size(),
            message_bytes: schema.message.size(),
            reply_bytes: schema.reply.size(),
            event_bytes: self.event_bytes,
            receivers: self.receivers.leak(),
            undoes_effects: self.undoes_effects,
            defers: self.defers,
            stack_bytes: self.stack_bytes,
            cuda_spare_bytes: self.cuda_spare_bytes,
            cuda_types: self.cuda_types.leak(),
            cuda_functions: self.cuda_functions.leak(),
            log_lines: log_lines.leak(),
            causes: self.causes,
            askers_in: Arc::new(|payload| layout.message_askers.waiting_in(payload)),
            askers_in_state: Arc::new(|state| layout.state_askers.waiting_in(state)),
            has_timer: layout
                .messages_have_timers
                .then(|| Arc::new(|payload: &[u8]| layout.message_askers.has_timer_in(payload)) as HasTimer),
            // SAFETY: `machine::entries` generates these three with these signatures.
            run: unsafe { transmute::<*const u8, Run>(run) },
            store: unsafe { transmute::<*const u8, Store>(store) },
            load: unsafe { transmute::<*const u8, Load>(load) },
            // States have the C layout, in which zeroed memory is a value.
            initial: schema.state.has_defaults().then(|| schema.state.initial().into()),
            packing: Arc::new(Packing::of(&schema.state)),
            messages: Arc::new(Codec::of(&schema.message)),
            replies: Arc::new(Codec::of(&schema.reply)),
            has_c_layout: true,
            heap: self.heap,
            schema,
        }
    }
}
