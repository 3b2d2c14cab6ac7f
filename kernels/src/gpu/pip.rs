//! Finds the copies of NVRTC that pip has installed, alone or with PyTorch, CuPy or JAX. No Python interpreter is started.

use std::env::{current_exe, split_paths, var_os};
use std::iter;
use std::path::{Path, PathBuf};

/// The library's path among the packages, for CUDA 12 and 13.
const LIBRARIES: [&str; 2] = ["nvidia/cuda_nvrtc/lib/libnvrtc.so.12", "nvidia/cu13/lib/libnvrtc.so.13"];
const PACKAGE_DIRECTORIES: [&str; 2] = ["site-packages", "dist-packages"];

/// Lists the installed libraries, in order of preference.
pub fn libraries() -> Vec<PathBuf> {
    let directories = |variable| split_paths(&var_os(variable).unwrap_or_default()).collect::<Vec<_>>();
    let program = current_exe().unwrap_or_default();
    let own_wheel = program.ancestors().filter(|path| PACKAGE_DIRECTORIES.iter().any(|name| path.ends_with(name)));
    // An activated environment puts its `bin` first on the path.
    let prefixes = directories("PATH").into_iter().filter_map(|bin| bin.parent().map(Path::to_owned));
    let prefixes = prefixes.flat_map(|prefix| iter::once(prefix.clone()).chain(behind_shims(&prefix)));
    let prefixes = prefixes.chain(var_os("HOME").map(|home| Path::new(&home).join(".local")));
    let packages = own_wheel.map(Path::to_owned).chain(directories("PYTHONPATH"));
    let packages = packages.chain(prefixes.flat_map(|prefix| packages_under(&prefix)));
    // Never load code from whatever the working directory happens to be.
    let packages: Vec<PathBuf> = packages.filter(|directory| directory.is_absolute()).collect();
    let files = LIBRARIES.iter().flat_map(|library| packages.iter().map(move |directory| directory.join(library)));
    files.filter(|file| file.is_file()).collect()
}

/// Lists the installations of pyenv, if this is its root. It puts only its `shims` on the path.
fn behind_shims(prefix: &Path) -> Vec<PathBuf> {
    let versions = prefix.join("shims").is_dir().then(|| std::fs::read_dir(prefix.join("versions")));
    let mut found: Vec<_> = versions.into_iter().flatten().flatten().flatten().map(|entry| entry.path()).collect();
    found.sort();
    found
}

/// Lists the package directories of the Python versions under an installation prefix.
fn packages_under(prefix: &Path) -> Vec<PathBuf> {
    let entries = ["lib", "lib64"].into_iter().flat_map(|lib| std::fs::read_dir(prefix.join(lib))).flatten().flatten();
    let versions = entries.filter(|entry| entry.file_name().as_encoded_bytes().starts_with(b"python3"));
    let mut found: Vec<_> =
        versions.flat_map(|entry| PACKAGE_DIRECTORIES.map(|name| entry.path().join(name))).collect();
    found.sort();
    found
}
