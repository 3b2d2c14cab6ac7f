//! The stored form of a program's [`Lineage`].

use ringhold_actor::id::fnv1a;
use ringhold_actor::registry::{Registry, SourceText};
use ringhold_actor::schema::lineage::Lineage;
use ringhold_wire::wire::{self, Code, Failed};

use super::{COMPRESSED_BYTES_MAX, compress, decompress};

/// The length that precedes an encoded value. A lineage is stored without it.
const LENGTH_BYTES: usize = 4;

/// Encodes and compresses a lineage. Its oldest layouts are left out until it fits into the agreed state.
///
/// # Errors
/// If the present layouts alone are too large.
pub fn pack_lineage(mut lineage: Lineage) -> Result<Vec<u8>, Failed> {
    loop {
        let packed = wire::encode(&lineage).ok().map(|encoded| compress(&encoded[LENGTH_BYTES..]));
        if let Some(packed) = packed.filter(|packed| packed.len() <= COMPRESSED_BYTES_MAX) {
            return Ok(packed);
        }
        if !lineage.forget_oldest() {
            let text = "the layouts of the types take more than 1 MiB when compressed: nest fewer types in each other";
            return Err(Failed::new(Code::InvalidSource, text));
        }
    }
}

/// Reads the result of [`pack_lineage`].
///
/// # Errors
/// If the bytes are damaged.
pub fn unpack_lineage(packed: &[u8]) -> Result<Lineage, Failed> {
    let lineage = decompress(packed).and_then(|encoded| wire::decode(&encoded).ok());
    lineage.ok_or_else(|| Failed::new(Code::Internal, "cannot read the program's record of its former layouts"))
}

/// Gives a registry the text from which it was compiled, and the former versions of that text's lineage.
///
/// # Errors
/// If the lineage is damaged.
pub fn apply_source(registry: &mut Registry, source: SourceText) -> Result<(), Failed> {
    if !source.lineage.is_empty() {
        registry.follow(&unpack_lineage(&source.lineage)?);
    }
    registry.set_source_text(source);
    Ok(())
}

/// Identifies a text together with its lineage. After a rollback, an old text has to convert the layouts that followed it.
pub fn source_id(sha256: &str, lineage: &[u8]) -> String {
    if lineage.is_empty() { sha256.into() } else { format!("{sha256}+{:016x}", fnv1a(lineage)) }
}
