//! `export.json`. The file has no checksum, so that it survives an editor. Instead, each field is validated.

use std::collections::HashSet;
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::Path;

use ringhold_actor::schema::{Field, Schema, Type};
use ringhold_wire::tls::check_tenant;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Error, FORMAT, MANIFEST, damaged, io_at};
use crate::backup::{self, OfCluster};

/// Larger than the schemas of any cluster.
const MANIFEST_BYTES_MAX: u64 = 64 << 20;

/// The contents of an export.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Manifest {
    pub format: u32,
    #[serde(flatten)]
    pub origin: Origin,
    /// The moment of the snapshot: UTC, and microseconds since the Unix epoch.
    pub at: String,
    pub at_us: u64,
    pub types: Vec<ExportedType>,
}

/// Whose actors an export holds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Origin {
    pub cluster: OfCluster,
    /// The release of the node that was asked.
    pub release: String,
    pub tenant: String,
    /// `None` if it holds all actors of its types.
    pub filter: Option<String>,
}

/// An actor type, and its file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExportedType {
    pub name: String,
    pub actors: u64,
    pub file: String,
    /// The file's checksum, in hexadecimal.
    pub crc32: String,
    /// The schema's hash, in hexadecimal.
    pub layout_hash: String,
    pub schema: Schema,
}

impl Manifest {
    pub(super) fn read(folder: &Path) -> Result<Manifest, Error> {
        let path = folder.join(MANIFEST);
        if !path.is_file() {
            return Err(no_manifest(folder));
        }
        let mut bytes = Vec::new();
        let read = File::open(&path).and_then(|file| file.take(MANIFEST_BYTES_MAX).read_to_end(&mut bytes));
        read.map_err(io_at("read", &path))?;
        let text = decode(bytes).ok_or_else(|| damaged(&path, "it is not text in UTF-8"))?;
        let value: Value = serde_json::from_str(&text).map_err(|e| damaged(&path, format!("it is not JSON: {e}")))?;
        // Check the format first: nothing else is known about a different one.
        match value["format"].as_u64() {
            Some(found) if found == u64::from(FORMAT) => {}
            Some(found) => return Err(Error::OtherFormat { path, found }),
            None => {
                let why = format!("its {MANIFEST} has no number `format`, so `ringhold actor export` did not write it");
                return Err(Error::NoExport { folder: folder.into(), why });
            }
        }
        let manifest: Manifest = serde_json::from_str(&text).map_err(|e| damaged(&path, escaped(&e.to_string())))?;
        manifest.check().map_err(|what| damaged(&path, escaped(&what)))?;
        Ok(manifest)
    }

    fn check(&self) -> Result<(), String> {
        check_tenant(&self.origin.tenant)?;
        let mut names = HashSet::new();
        for ExportedType { name, file, layout_hash, schema, .. } in &self.types {
            if !names.insert(name) {
                return Err(format!("it has the type `{name}` twice"));
            }
            if name.contains(char::is_control) {
                return Err(format!("`{name}` is not a valid type name"));
            }
            if Path::new(file).file_name().is_none_or(|plain| plain != file.as_str()) || file.contains(char::is_control)
            {
                return Err(format!("the file of `{name}`, `{file}`, is not a name within the directory"));
            }
            if schema.name != *name || format!("{:016x}", schema.layout_hash()) != *layout_hash {
                return Err(format!("the name or the schema of `{name}` was changed after the export"));
            }
            let is_sound = [&schema.state, &schema.message, &schema.reply].into_iter().all(|ty| size(ty).is_some());
            if !is_sound || !matches!(schema.state, Type::Struct(_)) {
                return Err(format!("the schema of `{name}` does not describe an actor type"));
            }
        }
        Ok(())
    }
}

fn no_manifest(folder: &Path) -> Error {
    let why = match folder.read_dir() {
        Ok(_) if folder.join(backup::CONTENTS).exists() => {
            "it is a backup; `ringhold cluster restore DIR --type TYPE` restores one type from it".into()
        }
        Ok(_) => format!("it contains no {MANIFEST}"),
        Err(error) if error.kind() == ErrorKind::NotFound => "it does not exist".into(),
        Err(error) if error.kind() == ErrorKind::NotADirectory => {
            "it is a file; name the directory that `ringhold actor export` created".into()
        }
        Err(error) => return io_at("list", folder)(error),
    };
    Error::NoExport { folder: folder.into(), why }
}

/// Decodes UTF-8, or UTF-16 with a byte order mark.
fn decode(bytes: Vec<u8>) -> Option<String> {
    let (text, _, is_damaged) = encoding_rs::UTF_8.decode(&bytes);
    (!is_damaged).then(|| text.into_owned())
}

/// Escapes control characters.
fn escaped(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { c.escape_default().to_string() } else { c.to_string() }).collect()
}

/// Returns the size of a type, or `None` unless every part of it lies within it. Code that reads values relies on that.
fn size(ty: &Type) -> Option<u32> {
    let fit = |fields: &[Field], whole: u32| {
        fields.iter().all(|field| size(&field.ty).and_then(|n| n.checked_add(field.offset)).is_some_and(|n| n <= whole))
    };
    match ty {
        // Items without bytes could be any number, and each would be visited.
        Type::Array(item, length) => size(item).filter(|size| *size > 0)?.checked_mul(*length),
        Type::Struct(s) => fit(&s.fields, s.size).then_some(s.size),
        Type::Enum(e) => (e.size >= 4 && e.variants.iter().all(|of| fit(&of.fields, e.size))).then_some(e.size),
        plain => Some(plain.size() as u32),
    }
}
