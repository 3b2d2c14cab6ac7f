//! Checks the layers that `docs/internals/architecture.md` lists for all crates: a module may use only modules on its
//! own layer or below.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const ARCHITECTURE: &str = include_str!("../../../docs/internals/architecture.md");

/// Returns the modules on each layer of a table, lowest layer first.
fn layers(table: &str) -> Vec<Vec<&str>> {
    let rows = table.lines().skip(2).take_while(|line| line.starts_with('|'));
    let cells = rows.map(|row| row.split('|').nth(1).expect("a row begins with the layer"));
    cells.map(|cell| cell.split('`').skip(1).step_by(2).map(module).collect()).collect()
}

/// Returns the module name of a file or a directory.
fn module(name: &str) -> &str {
    name.trim_end_matches('/').trim_end_matches(".rs")
}

fn is_in_name(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

fn sources(directory: &Path, into: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        match entry.is_dir() {
            true => sources(&entry, into),
            false => into.push(entry),
        }
    }
}

/// Returns the modules that a file uses outside its comments and tests. Exported macros belong to no layer.
fn used(text: &str) -> BTreeSet<&str> {
    let text = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or(text);
    let code = text.lines().map(|line| line.split("//").next().unwrap_or(line));
    let paths = code.flat_map(|line| line.split("crate::").skip(1));
    let names = paths.map(|path| path.split_at(path.find(|c: char| !is_in_name(c)).unwrap_or(path.len())));
    names.filter(|(_, rest)| !rest.starts_with('!')).map(|(name, _)| name).collect()
}

/// Returns the names that a crate's root imports from other crates of the workspace.
fn imported(root: &str) -> BTreeSet<&str> {
    let imports = root.split("use ringhold_").skip(1).filter_map(|rest| rest.split(';').next());
    imports.flat_map(|import| import.split(|c: char| !is_in_name(c))).filter(|name| !name.is_empty()).collect()
}

/// Returns a message for each use in this directory that violates the layers.
fn violations(directory: &str, layers: &[Vec<&str>]) -> Vec<String> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(directory);
    let root = fs::read_to_string(source.join("lib.rs")).unwrap();
    let imported = imported(&root);
    let height = |name: &str| layers.iter().position(|layer| layer.contains(&name));
    let mut files = Vec::new();
    sources(&source, &mut files);
    let mut wrong = Vec::new();
    for file in files {
        let path = file.strip_prefix(&source).unwrap();
        let parts: Vec<&str> = path.iter().map(|part| module(part.to_str().unwrap())).collect();
        let (own, shown) = (height(parts[0]), path.display());
        // Separate test files, and top-level files that are on no layer, may use any layer.
        if parts.contains(&"tests") || own.is_none() && parts.len() == 1 {
            continue;
        }
        let own = own
            .unwrap_or_else(|| panic!("docs/internals/architecture.md does not list the layer of {directory}{shown}"));
        for name in used(&fs::read_to_string(&file).unwrap()) {
            match height(name) {
                Some(other) if other > own => {
                    wrong.push(format!("{directory}{shown} uses `{name}`, a layer above its own"))
                }
                Some(_) => {}
                None if imported.contains(name) => {}
                None => wrong.push(format!("{directory}{shown} uses `crate::{name}`: name the layer that it is on")),
            }
        }
    }
    wrong
}

#[test]
fn no_layer_uses_one_above_it() {
    let tables: Vec<_> = ARCHITECTURE.split("| layer of `").skip(1).filter_map(|table| table.split_once('`')).collect();
    assert!(!tables.is_empty(), "the page has tables of layers");
    let wrong: Vec<String> =
        tables.iter().flat_map(|(directory, table)| violations(directory, &layers(table))).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
