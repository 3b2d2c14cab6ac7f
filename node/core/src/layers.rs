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

/// Returns the first name of a path, or of each path in a group such as `{a::b, c}`. Exported macros belong to no layer.
fn first_names(path: &str) -> Vec<&str> {
    let mut starts = vec![0];
    let mut depth = 0;
    for (at, c) in path.char_indices() {
        match c {
            '{' => depth += 1,
            '}' => depth -= 1,
            _ => {}
        }
        if depth <= 0 {
            break;
        }
        if depth == 1 && matches!(c, '{' | ',') {
            starts.push(at + 1);
        }
    }
    let paths = starts.into_iter().map(|start| path[start..].trim_start());
    let names = paths.map(|path| path.split_at(path.find(|c: char| !is_in_name(c)).unwrap_or(path.len())));
    names.filter(|(name, rest)| !matches!(*name, "" | "self") && !rest.starts_with('!')).map(|(name, _)| name).collect()
}

/// Returns the members of the module `parent` that a file uses outside its comments and tests. The file is `depth` modules below
/// `parent`, whose path starts with `crate::`.
fn used(text: &str, parent: &str, depth: usize) -> BTreeSet<String> {
    let text = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or(text);
    let code: Vec<&str> = text.lines().map(|line| line.split("//").next().unwrap_or(line)).collect();
    let code = code.join("\n");
    let upwards = "super::".repeat(depth);
    let relative = code.split(&upwards).skip(1).filter(|path| !path.starts_with("super::"));
    code.split(parent).skip(1).chain(relative).flat_map(first_names).map(String::from).collect()
}

/// Returns the names that a crate's root imports from other crates of the workspace.
fn imported(root: &str) -> BTreeSet<&str> {
    let imports = root.split("use ringhold_").skip(1).filter_map(|rest| rest.split(';').next());
    imports.flat_map(|import| import.split(|c: char| !is_in_name(c))).filter(|name| !name.is_empty()).collect()
}

/// Returns a message for each use in this directory that violates the layers. The directory is a crate's `src/` or a module in it.
fn violations(directory: &str, layers: &[Vec<&str>]) -> Vec<String> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(directory);
    let (_, nested) = directory.split_once("src/").expect("layers are in a crate's sources");
    let parent = format!("crate::{}", nested.replace('/', "::"));
    let root = fs::read_to_string(source.join(if nested.is_empty() { "lib.rs" } else { "mod.rs" })).unwrap();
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
        let depth = parts.iter().filter(|part| **part != "mod").count();
        for name in used(&fs::read_to_string(&file).unwrap(), &parent, depth) {
            match height(&name) {
                Some(other) if other > own => {
                    wrong.push(format!("{directory}{shown} uses `{name}`, a layer above its own"))
                }
                Some(_) => {}
                None if imported.contains(&*name) => {}
                None => wrong.push(format!("{directory}{shown} uses `{parent}{name}`: name the layer that it is on")),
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

#[test]
fn relative_and_grouped_paths_are_uses() {
    let text = "use super::sibling; use super::super::up::Type; use crate::device::{self, one::{A, B},\n two}; // crate::device::no";
    assert_eq!(used(text, "crate::device::", 2), ["one", "two", "up"].map(String::from).into());
}
