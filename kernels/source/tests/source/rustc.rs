//! Asks rustc whether programs compile with the macro.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

/// Returns rustc's first error for each program, or `None` if it compiles. `project` names the directory for the files.
pub fn errors(project: &str, programs: &[&str]) -> Vec<Option<String>> {
    let (workspace, root) =
        (Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."), Path::new(env!("CARGO_TARGET_TMPDIR")).join("rustc"));
    let directory = root.join(project);
    fs::create_dir_all(directory.join("src")).unwrap();
    let manifest = format!(
        "[package]\nname = {project:?}\nedition = \"2024\"\n[workspace]\n[profile.dev]\ndebug = false\n\
         [dependencies]\nringhold = {{ package = \"ringhold-actor\", path = {:?} }}\n",
        workspace.join("kernels/actor")
    );
    fs::write(directory.join("Cargo.toml"), manifest).unwrap();
    fs::copy(workspace.join("Cargo.lock"), directory.join("Cargo.lock")).unwrap();
    for (number, program) in programs.iter().enumerate() {
        update(&directory.join(format!("src/p{number}.rs")), program);
    }
    // One error may keep rustc from looking for others, so the remaining programs are compiled again until they pass.
    let mut errors = vec![None; programs.len()];
    loop {
        let remaining = (0..programs.len()).filter(|number| errors[*number].is_none());
        let modules: String = remaining.map(|number| format!("pub mod p{number};\n")).collect();
        update(&directory.join("src/lib.rs"), &modules);
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["rustc", "--offline", "--profile=check", "--message-format=json", "--", "--cap-lints=allow"]);
        let output = cargo
            .current_dir(&directory)
            .env("CARGO_TARGET_DIR", root.join("target"))
            .env("CARGO_INCREMENTAL", "0")
            .output()
            .unwrap();
        if output.status.success() {
            return errors;
        }
        let (stdout, before) = (String::from_utf8_lossy(&output.stdout), errors.iter().flatten().count());
        for line in stdout.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
            let error = line["message"]["rendered"].as_str().unwrap_or_default();
            let number =
                error.split_once("--> src/p").and_then(|(_, rest)| rest.split('.').next()?.parse::<usize>().ok());
            if let Some(number) = number.filter(|_| error.starts_with("error")) {
                errors[number].get_or_insert(error.to_owned());
            }
        }
        assert!(
            errors.iter().flatten().count() > before,
            "cargo failed: {}\n{stdout}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
}

/// Writes a file unless it has this text already, so that cargo does not compile the same valid programs again.
fn update(file: &Path, text: &str) {
    if fs::read_to_string(file).ok().as_deref() != Some(text) {
        fs::write(file, text).unwrap();
    }
}
