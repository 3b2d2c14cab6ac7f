//! Assembles PTX with NVIDIA's `ptxas`, and reads the machine code with `nvdisasm`. Neither needs a GPU.

use std::collections::{HashMap, HashSet};
use std::process::Command;

use tempfile::TempDir;

use crate::compiled::cached;

/// Installation instructions, for the message of a skipped check.
pub const HOW_TO_GET_THEM: &str = "pip install --target DIR 'nvidia-cuda-nvcc-cu12==12.9.*' nvidia-cuda-nvdisasm, then set \
    RINGHOLD_PTXAS and RINGHOLD_NVDISASM to the two programs";

const PTXAS: &str = "RINGHOLD_PTXAS";
const NVDISASM: &str = "RINGHOLD_NVDISASM";

pub const INSTRUCTION_BYTES: usize = 16;

/// Returns whether the environment names both programs.
pub fn has_tools() -> bool {
    [PTXAS, NVDISASM].iter().all(|variable| std::env::var_os(variable).is_some())
}

/// The machine code of a program.
pub struct Assembled {
    directory: TempDir,
    /// The assembler's report of registers and memory.
    pub report: String,
}

/// A machine instruction.
#[derive(Debug)]
pub struct Instruction {
    /// The mangled name of its function.
    pub function: String,
    pub text: String,
    /// The PTX line that it was made from.
    pub line: u32,
    /// The cycles that its warp waits before the next instruction.
    pub stall_count: u32,
    /// Whether it is in a second copy of the code, for warps whose threads reach a vote or a shuffle at different times.
    pub is_for_divergence: bool,
}

impl Assembled {
    /// Assembles for an architecture, such as 90 for `sm_90`. Fails with the assembler's output.
    pub fn new(ptx: &[u8], architecture: u32) -> Result<Assembled, String> {
        let directory = tempfile::tempdir().map_err(|e| format!("cannot create a temporary directory: {e}"))?;
        std::fs::write(directory.path().join("kernel.ptx"), ptx).map_err(|e| format!("cannot write the PTX: {e}"))?;
        let arguments = ["-v", "-lineinfo", &format!("-arch=sm_{architecture}"), "-o", "kernel.cubin", "kernel.ptx"];
        let cubin = directory.path().join("kernel.cubin");
        let ptxas = std::env::var_os(PTXAS).unwrap_or_default();
        // The report, a zero, and the machine code.
        let output = cached(ptxas.as_ref(), &[ptx, arguments.join(" ").as_bytes()], || {
            let [_, report] = run(PTXAS, &directory, &arguments)?;
            let code = std::fs::read(&cubin).map_err(|e| format!("cannot read the machine code: {e}"))?;
            Ok([report.as_bytes(), &[0], &code].concat())
        })?;
        let end = output.iter().position(|byte| *byte == 0).expect("a zero follows the report");
        std::fs::write(&cubin, &output[end + 1..]).map_err(|e| format!("cannot write the machine code: {e}"))?;
        Ok(Assembled { directory, report: String::from_utf8_lossy(&output[..end]).into_owned() })
    }

    /// Disassembles the code. `nvdisasm` 13 reads `sm_75` and newer.
    pub fn instructions(&self) -> Result<Vec<Instruction>, String> {
        let [listing, _] = run(NVDISASM, &self.directory, &["-c", "-hex", "-gp", "kernel.cubin"])?;
        let instructions = parse(&listing).filter(|all| all.iter().any(|instruction| instruction.line != 0));
        instructions.ok_or_else(|| "cannot parse the output of nvdisasm".into())
    }
}

/// Adds up the stall counts by PTX line, for converged warps.
pub fn stall_counts(instructions: &[Instruction]) -> HashMap<u32, u32> {
    let mut by_line = HashMap::new();
    for instruction in instructions.iter().filter(|instruction| !instruction.is_for_divergence) {
        *by_line.entry(instruction.line).or_default() += instruction.stall_count;
    }
    by_line
}

/// Runs the program that an environment variable names, and returns its standard output and error.
fn run(variable: &str, directory: &TempDir, arguments: &[&str]) -> Result<[String; 2], String> {
    let program = std::env::var_os(variable).ok_or_else(|| format!("{variable} is not set: {HOW_TO_GET_THEM}"))?;
    let output = std::path::absolute(program)
        .and_then(|program| Command::new(program).args(arguments).current_dir(directory).output());
    let output = output.map_err(|e| format!("cannot run the program that {variable} names: {e}"))?;
    let [out, error] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    if output.status.success() { Ok([out, error]) } else { Err(error) }
}

fn parse(listing: &str) -> Option<Vec<Instruction>> {
    let (mut all, mut function, mut line) = (Vec::new(), "", 0);
    // The copies for diverged warps are at the end of a function, from the first target of a `BRA.DIV`.
    let (mut divergent_labels, mut is_for_divergence) = (HashSet::new(), false);
    let mut rows = listing.lines().map(str::trim);
    while let Some(row) = rows.next() {
        if row.starts_with("//## File") {
            line = row.rsplit(' ').next()?.parse().ok()?;
        } else if let Some(label) = row.strip_suffix(':') {
            is_for_divergence |= divergent_labels.contains(label);
            if !label.starts_with('.') {
                (function, is_for_divergence) = (label, false);
            }
        } else if let Some((_, text)) = row.split_once(';').and_then(|(before, _)| before.split_once("*/")) {
            // The next row has bits 64 to 127. Bits 105 to 108 are the stall count (Jia et al., arXiv 1804.06826, section 2.1).
            let high = u64::from_str_radix(rows.next()?.strip_prefix("/* 0x")?.get(..16)?, 16).ok()?;
            let (text, stall_count) = (text.trim(), (high >> 41 & 15).max(1) as u32);
            if text.contains("BRA.DIV") {
                divergent_labels.insert(text.split(['(', ')']).nth(1)?);
            }
            all.push(Instruction {
                function: function.into(),
                text: text.into(),
                line,
                stall_count,
                is_for_divergence,
            });
        }
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stall_counts_add_up_by_line_without_the_copies_for_diverged_warps() {
        let row =
            |text: &str, stall: u64| format!("/*0010*/ {text} ; /* 0x0 */\n /* 0x{:016x} */\n", stall << 41 | 1 << 45);
        let line = |number: u32| format!("//## File \".nv_debug_ptx_txt\", line {number}\n");
        let listing = [
            format!("first:\n{}{}{}", line(7), row("BRA.DIV UR4, `(.L_x_2)", 5), row("VOTE.ANY R0, PT, P0", 2)),
            format!(".L_x_1:\n{}{}", line(8), row("RET.REL.NODEC R2", 6)),
            format!(".L_x_2:\n{}{}", line(7), row("VOTE.ANY R0, PT, P0", 2)),
            format!("second:\n{}{}", line(20), row("NOP", 0)),
        ];
        let instructions = parse(&listing.concat()).unwrap();
        assert_eq!(stall_counts(&instructions), HashMap::from([(7, 7), (8, 6), (20, 1)]));
        assert_eq!((instructions[4].function.as_str(), instructions[4].text.as_str()), ("second", "NOP"));
    }
}
