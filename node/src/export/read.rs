//! Opens an export, and verifies it.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::manifest::ExportedType;
use super::rows::RowFile;
use super::{Error, Manifest, damaged, io_at};

/// An export whose manifest is valid.
pub struct Export {
    folder: PathBuf,
    pub manifest: Manifest,
}

impl Export {
    pub fn open(folder: &Path) -> Result<Export, Error> {
        Ok(Export { folder: folder.into(), manifest: Manifest::read(folder)? })
    }

    /// Reads and verifies the files of all types, or of one. Calls `progress` with the number of actors and how many of them
    /// are done.
    pub fn verify(&self, only: Option<&str>, progress: &mut dyn FnMut(u64, u64)) -> Result<Vec<RowFile>, Error> {
        let chosen = || self.manifest.types.iter().filter(|of| only.is_none_or(|name| of.name == name));
        let total = chosen().fold(0, |sum: u64, of| sum.saturating_add(of.actors));
        let (mut files, mut before) = (Vec::new(), 0);
        for of in chosen() {
            let file = self.file(of)?;
            file.verify(&of.crc32, &mut |done| progress(total, before + done))?;
            before += of.actors;
            files.push(file);
        }
        Ok(files)
    }

    fn file(&self, of: &ExportedType) -> Result<RowFile, Error> {
        let path = self.folder.join(&of.file);
        match fs::symlink_metadata(&path) {
            Ok(found) if found.is_file() => {}
            // A link could lead out of the directory.
            Ok(_) => return Err(damaged(&path, "it is not a regular file")),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err(damaged(&self.folder, format!("{} is missing", of.file)));
            }
            Err(error) => return Err(io_at("read", &path)(error)),
        }
        let file = File::open(&path).map_err(io_at("read", &path))?;
        Ok(RowFile { schema: of.schema.clone(), actors: of.actors, timers: None, file, path })
    }
}
