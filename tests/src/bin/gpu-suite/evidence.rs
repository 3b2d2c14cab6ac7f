//! The evidence that a failed step leaves, so that it can be debugged without a GPU: the kernel, the memory that it shared with
//! the host, and the last report of each block.

use std::fmt::Write;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};

use ringhold::gpu_check::kernel::Text;
use ringhold_kernels::bell::{Bell, NoBell};
use ringhold_kernels::link::Link;
use ringhold_kernels::segment::Segment;
use ringhold_tests::differential::nvrtc::Nvrtc;
use ringhold_tests::interpreted::ARCHITECTURE;

/// The devices that this process has run.
static DEVICES: Mutex<Vec<(Arc<Segment>, Text)>> = Mutex::new(Vec::new());

/// Registers a device that is about to run.
pub fn note(segment: &Arc<Segment>, text: &Text) {
    let mut devices = DEVICES.lock().unwrap_or_else(PoisonError::into_inner);
    devices.retain(|(other, _)| !Arc::ptr_eq(other, segment));
    devices.push((segment.clone(), text.clone()));
}

/// Writes a directory for each registered device.
pub fn leave(folder: &Path) {
    let devices = std::mem::take(&mut *DEVICES.lock().unwrap_or_else(PoisonError::into_inner));
    for (number, (segment, text)) in devices.into_iter().enumerate() {
        if let Err(e) = write(&folder.join(number.to_string()), &segment, &text) {
            eprintln!("{}: what is left of the device cannot be written: {e}", folder.display());
        }
    }
}

fn write(folder: &Path, segment: &Arc<Segment>, text: &Text) -> std::io::Result<()> {
    std::fs::create_dir_all(folder)?;
    std::fs::write(folder.join("last-words.txt"), last_words(segment))?;
    std::fs::write(folder.join("kernel.cu"), text.source.as_bytes())?;
    if let Some(cubin) = &text.cubin {
        std::fs::write(folder.join("kernel.cubin"), cubin)?;
    }
    // Read through its file, because the device may be writing to it.
    let mut bytes = vec![0; segment.shape().bytes()];
    File::from(segment.fd().try_clone_to_owned()?).read_exact_at(&mut bytes, 0)?;
    std::fs::write(folder.join("segment"), bytes)
}

/// Packs the steps' evidence into one file, with the PTX of each kernel. This takes some seconds per kernel, and needs no GPU.
pub fn pack(folder: &Path, into: &Path) {
    let steps = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let devices = steps.flat_map(|step| std::fs::read_dir(step.path()).into_iter().flatten().flatten());
    let nvrtc = Nvrtc::look();
    for (device, nvrtc) in devices.filter_map(|device| Some((device.path(), nvrtc.as_ref()?))) {
        let source = std::fs::read_to_string(device.join("kernel.cu"));
        let ptx = source.map_err(|e| e.to_string()).and_then(|source| nvrtc.ptx(&source, ARCHITECTURE));
        if let Err(why) = ptx.and_then(|ptx| std::fs::write(device.join("kernel.ptx"), ptx).map_err(|e| e.to_string()))
        {
            eprintln!("{}: no PTX: {why}", device.display());
        }
    }
    // A machine without `tar` keeps the directory.
    let packed = Command::new("tar").arg("-czf").arg(into).arg("-C").arg(folder).arg(".").status();
    if packed.is_ok_and(|status| status.success()) {
        let _ = std::fs::remove_dir_all(folder);
    }
}

/// Describes the last report of each of a device's blocks.
fn last_words(segment: &Arc<Segment>) -> String {
    let (shape, kernel) = (segment.shape(), segment.kernel());
    let bell: Arc<dyn Bell> = Arc::new(NoBell);
    let link = Link::new(segment.clone(), Arc::new(vec![bell; shape.workers as usize]));
    let mut said = format!("{shape:?}\n");
    let _ = writeln!(
        said,
        "control: up {}, failed {}, {} passes, {} messages on their way out",
        kernel.up.load(Relaxed),
        kernel.failed.load(Relaxed),
        kernel.passes.load(Relaxed),
        kernel.leaving.load(Relaxed),
    );
    let _ = writeln!(said, "its clock: {:?}", segment.clock().read());
    for ring_pair in 0..shape.ring_pairs() {
        let words = &segment.worker(ring_pair).ingress.0;
        let (begun, consumed) = (words.begun.load(Relaxed), words.consumed.load(Relaxed));
        let _ =
            writeln!(said, "lane {ring_pair}: {} pushed, {begun} taken, {consumed} passed on", link.pushed(ring_pair));
    }
    for (worker, reading) in link.read().iter().enumerate() {
        let _ = writeln!(said, "worker {worker}: {reading:?}");
    }
    said
}
