//! The layers of this crate, as `docs/architecture.md` lists them: a module uses only what is on its own layer or below.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const ARCHITECTURE: &str = include_str!("../../../docs/architecture.md");

/// The names of the layers, the lowest first.
fn layers() -> Vec<&'static str> {
    let (_, table) =
        ARCHITECTURE.split_once("| layer of `node/core/src/` |").expect("the page has the table of layers");
    let rows = table.lines().skip(2).take_while(|line| line.starts_with('|'));
    rows.map(|row| row.split('`').nth(1).expect("a row begins with the layer").trim_end_matches('/')).collect()
}

fn sources(folder: &Path, into: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        match entry.is_dir() {
            true => sources(&entry, into),
            false => into.push(entry),
        }
    }
}

/// The layers that a file names outside its comments and its tests.
fn used(text: &str) -> BTreeSet<&str> {
    let text = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or(text);
    let code = text.lines().map(|line| line.split("//").next().unwrap_or(line));
    let paths = code.flat_map(|line| line.split("crate::").skip(1));
    paths.map(|path| path.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()).collect()
}

#[test]
fn no_layer_uses_one_above_it() {
    let (layers, source) = (layers(), Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
    let height = |name: &str| layers.iter().position(|layer| *layer == name);
    let mut files = Vec::new();
    sources(&source, &mut files);
    let mut wrong = Vec::new();
    for file in files {
        let path = file.strip_prefix(&source).unwrap();
        let layer = path.components().next().unwrap().as_os_str().to_str().unwrap();
        // The crate's own files beside the layers, and tests in files of their own, may use any.
        if layer.ends_with(".rs") || path.file_name().is_some_and(|name| name == "tests.rs") {
            continue;
        }
        let own = height(layer).unwrap_or_else(|| panic!("docs/architecture.md does not list the layer `{layer}`"));
        for name in used(&fs::read_to_string(&file).unwrap()) {
            match height(name) {
                Some(other) if other > own => {
                    wrong.push(format!("{} uses `{name}`, a layer above its own", path.display()))
                }
                Some(_) => {}
                None => wrong.push(format!("{} uses `crate::{name}`: name the layer that it is on", path.display())),
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
