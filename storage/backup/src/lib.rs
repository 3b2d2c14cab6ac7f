//! The file format of Ringhold's backups. Clients write these files and nodes read them, so this crate depends on neither.
//!
//! A backup contains one file for each device, and one for the cluster's agreed state. Each has a header of
//! 20 bytes, then frames; all numbers are little-endian:
//!
//! | offset | bytes | header |
//! |---|---|---|
//! | 0 | 8 | `rhbackup` |
//! | 8 | 4 | format version |
//! | 12 | 4 | the owner: a device's number, or `0xffffffff` for the cluster's agreed state |
//! | 16 | 4 | crc32 of the bytes before |
//!
//! | offset | bytes | frame |
//! |---|---|---|
//! | 0 | 4 | crc32 of the frame's number in the file (u64, from 0) and of all that follows |
//! | 4 | 4 | bytes of the content; 0 in the last frame, which ends the file |
//! | 8 | | the content |

use std::io::{self, Read, Write};

/// The format that this build writes. Format 1 is the same without packed states.
pub const FORMAT: u32 = 2;
/// The owner of the file that holds the cluster's agreed state.
pub const AGREED: u32 = u32::MAX;
/// Begins the name of the subdirectory in which an unfinished backup, export or restore has its files.
pub const INCOMPLETE_PREFIX: &str = "ringhold-incomplete.";

const MAGIC: &[u8; 8] = b"rhbackup";
const HEAD_BYTES: usize = 20;
const FRAME_BYTES: usize = 8;
/// Larger than any item, and than a cluster's agreed state.
const CONTENT_BYTES_MAX: usize = 64 << 20;
const READ_STEP_BYTES: usize = 1 << 20;

/// An error in reading or writing a file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("not a file of a Ringhold backup")]
    Foreign,
    #[error("the file has format {0}, and this build of Ringhold reads {FORMAT}: use the release that made the backup")]
    OtherFormat(u32),
    #[error("the file is damaged: {0}; take another backup")]
    Damaged(String),
}

/// A file's size, and the crc32 of all its bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sum {
    pub bytes: u64,
    pub crc32: u32,
}

/// Returns the crc32 of `bytes`.
pub fn crc32(bytes: &[u8]) -> u32 {
    crc32fast::hash(bytes)
}

/// Writes a file.
pub struct Writer<W> {
    out: W,
    number: u64,
    bytes: u64,
    hasher: crc32fast::Hasher,
}

impl<W: Write> Writer<W> {
    /// Begins a file. `of` is a device's number, or [`AGREED`].
    pub fn begin(out: W, of: u32) -> io::Result<Writer<W>> {
        let mut head = [MAGIC.as_slice(), &FORMAT.to_le_bytes(), &of.to_le_bytes()].concat();
        head.extend(crc32fast::hash(&head).to_le_bytes());
        let mut writer = Writer { out, number: 0, bytes: 0, hasher: crc32fast::Hasher::new() };
        writer.write(&head)?;
        Ok(writer)
    }

    /// Writes one frame.
    pub fn put(&mut self, content: &[u8]) -> io::Result<()> {
        let length = (content.len() as u32).to_le_bytes();
        self.write(&checksum(self.number, &length, content).to_le_bytes())?;
        self.write(&length)?;
        self.number += 1;
        self.write(content)
    }

    /// Ends the file.
    pub fn end(mut self) -> io::Result<(W, Sum)> {
        self.put(&[])?;
        Ok((self.out, Sum { bytes: self.bytes, crc32: self.hasher.finalize() }))
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.bytes += bytes.len() as u64;
        self.hasher.update(bytes);
        self.out.write_all(bytes)
    }
}

/// Reads and checks a whole file, and passes its frames to `each`. `of` is a device's number, or [`AGREED`].
pub fn read<E: From<Error>>(
    from: &mut impl Read,
    of: u32,
    each: &mut dyn FnMut(&[u8]) -> Result<(), E>,
) -> Result<Sum, E> {
    let mut summed = Summed { from, sum: Sum::default(), hasher: crc32fast::Hasher::new() };
    let mut head = [0; HEAD_BYTES];
    summed.read(&mut head)?;
    let field = |at: usize| u32::from_le_bytes(head[at..at + 4].try_into().expect("four bytes"));
    if !head.starts_with(MAGIC) {
        return Err(Error::Foreign.into());
    }
    // The format is checked first, because nothing else is known about another format.
    if !(1..=FORMAT).contains(&field(8)) {
        return Err(Error::OtherFormat(field(8)).into());
    }
    if crc32fast::hash(&head[..16]) != field(16) {
        return Err(damaged("its header has a wrong checksum").into());
    }
    if field(12) != of {
        return Err(damaged("it belongs to another device").into());
    }
    let mut content = Vec::new();
    for number in 0.. {
        let mut head = [0; FRAME_BYTES];
        summed.read(&mut head)?;
        let (crc, length) = head.split_at(4);
        let bytes = u32::from_le_bytes(length.try_into().expect("four bytes")) as usize;
        if bytes > CONTENT_BYTES_MAX {
            return Err(damaged(&format!("frame {number} is too long")).into());
        }
        content.clear();
        // The length is not verified yet, so the buffer grows only as bytes arrive.
        while content.len() < bytes {
            let start = content.len();
            content.resize(bytes.min(start + READ_STEP_BYTES), 0);
            summed.read(&mut content[start..])?;
        }
        if checksum(number, length, &content).to_le_bytes() != crc {
            return Err(damaged(&format!("frame {number} has a wrong checksum")).into());
        }
        if content.is_empty() {
            break;
        }
        each(&content)?;
    }
    match summed.from.read(&mut [0]).map_err(Error::Io)? {
        0 => Ok(Sum { crc32: summed.hasher.finalize(), ..summed.sum }),
        _ => Err(damaged("it has trailing data").into()),
    }
}

/// Reads and checks the file of the cluster's agreed state, and returns that state.
pub fn read_agreed(from: &mut impl Read) -> Result<(Sum, Vec<u8>), Error> {
    let mut agreed = Vec::new();
    let sum = read::<Error>(from, AGREED, &mut |content| {
        agreed.extend(content);
        Ok(())
    })?;
    Ok((sum, agreed))
}

/// A source whose bytes are counted and checksummed.
struct Summed<'a, R> {
    from: &'a mut R,
    sum: Sum,
    hasher: crc32fast::Hasher,
}

impl<R: Read> Summed<'_, R> {
    fn read(&mut self, bytes: &mut [u8]) -> Result<(), Error> {
        self.from.read_exact(bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => damaged("it is truncated"),
            _ => error.into(),
        })?;
        self.sum.bytes += bytes.len() as u64;
        self.hasher.update(bytes);
        Ok(())
    }
}

fn checksum(number: u64, length: &[u8], content: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    [&number.to_le_bytes(), length, content].iter().for_each(|bytes| hasher.update(bytes));
    hasher.finalize()
}

fn damaged(what: &str) -> Error {
    Error::Damaged(what.into())
}
