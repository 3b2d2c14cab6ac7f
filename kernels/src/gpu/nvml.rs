//! NVIDIA's management library, NVML. It reports the health of a GPU's memory, the GPU's links, and the driver's events for it.
//!
//! A device can run without it. The declarations come from `nvml-wrapper-sys`, where results are plain numbers and every function
//! is optional. So no version of the library makes a call panic.

use std::collections::BTreeSet;
use std::ffi::{CStr, CString, c_uint};
use std::mem::{ManuallyDrop, MaybeUninit};
use std::path::PathBuf;
use std::time::Duration;

use nvml_wrapper_sys::bindings as sys;
use nvml_wrapper_sys::bindings::NvmlLib;
use serde::{Deserialize, Serialize};

use super::library::{NotFound, loader_message};
use super::pci;
use super::xid::Xid;
pub use crate::segment::telemetry::Usage;

/// The name of the library. The driver's installer puts it beside libcuda.so.1.
const LIBRARY: &str = "libnvidia-ml.so.1";

/// The loaded and initialised library.
pub struct Nvml {
    /// Never unloaded: see [`super::library::open`].
    library: ManuallyDrop<NvmlLib>,
}

/// Why NVML is not available.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Absent {
    #[error("cannot find NVML, NVIDIA's management library: {0}; it is installed with the driver")]
    NoLibrary(NotFound),
    #[error("cannot initialize NVML, NVIDIA's management library: {0}")]
    NotStarted(Error),
}

/// An error that a library call returned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{call} failed with {code}{}", if .said.is_empty() { String::new() } else { format!(" ({said})") })]
pub struct Error {
    /// The name of the function.
    pub call: &'static str,
    /// `nvmlReturn_t`
    pub code: u32,
    /// The library's description of the code, if it has one.
    pub said: String,
}

/// The health of a GPU's memory. A field is `None` if the GPU lacks that feature or has it switched off.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// Uncorrectable errors since the driver was loaded.
    pub ecc_uncorrected: Option<u64>,
    /// Whether a faulty part will be replaced by a spare at the next reset.
    pub repair_pending: Option<bool>,
    /// Whether a faulty part could not be replaced.
    pub repair_failed: Option<bool>,
}

/// The action that the driver requests to recover a GPU (`nvmlDeviceGpuRecoveryAction_t`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// No action is needed.
    Nothing,
    /// A reset of the GPU, or a restart of the machine.
    Reset,
    /// An action that concerns its links to other GPUs, which no device uses.
    OfLinks,
}

/// The events that the driver reports for one GPU after this value is created.
pub struct Events {
    nvml: Nvml,
    device: sys::nvmlDevice_t,
    set: sys::nvmlEventSet_t,
}

// SAFETY: any thread may wait on an event set, one at a time, which `&mut` ensures.
unsafe impl Send for Events {}

/// Calls a library function. Returns an error if the library lacks it.
macro_rules! call {
    ($nvml:expr, $name:ident($($argument:expr),* $(,)?)) => {
        match &$nvml.library.$name {
            // SAFETY: the arguments meet the requirements of `nvml.h`, and their targets outlive the call.
            Ok(function) => $nvml.result(stringify!($name), unsafe { function($($argument),*) }),
            Err(_) => Err(Error {
                call: stringify!($name),
                code: sys::nvmlReturn_enum_NVML_ERROR_FUNCTION_NOT_FOUND,
                said: "the library has no such function".into(),
            }),
        }
    };
}

impl Nvml {
    /// Loads and starts the library.
    pub fn open() -> Result<Nvml, Absent> {
        // SAFETY: only NVIDIA's library is named; loading it runs its own initialisers.
        let library = unsafe { NvmlLib::new(LIBRARY) };
        let library =
            library.map_err(|e| Absent::NoLibrary(NotFound(vec![(PathBuf::from(LIBRARY), loader_message(&e))])))?;
        let nvml = Nvml { library: ManuallyDrop::new(library) };
        // If this fails, the drop shuts down a library that has not started, which is harmless.
        call!(nvml, nvmlInit_v2()).map_err(Absent::NotStarted)?;
        Ok(nvml)
    }

    /// Returns the health of the memory of the GPU with this PCI bus id.
    pub fn health(&self, pci_bus_id: &str) -> Result<Health, Error> {
        let device = self.device(pci_bus_id)?;
        let mut count = 0;
        let counted = self.ecc_uncorrected(device, &mut count);
        let mut health = Health { ecc_uncorrected: supported(counted)?.then_some(count), ..Health::default() };
        // Ampere and later GPUs remap rows of memory. Earlier ones retire pages.
        let (mut corrected, mut uncorrected, mut pending, mut failed) = (0, 0, 0, 0);
        let rows =
            call!(self, nvmlDeviceGetRemappedRows(device, &mut corrected, &mut uncorrected, &mut pending, &mut failed));
        if supported(rows)? {
            (health.repair_pending, health.repair_failed) = (Some(pending != 0), Some(failed != 0));
        } else {
            let mut pending = 0;
            let pages = call!(self, nvmlDeviceGetRetiredPagesPendingStatus(device, &mut pending));
            health.repair_pending = supported(pages)?.then_some(pending != 0);
        }
        Ok(health)
    }

    /// Returns the PCI address that this library reports for the GPU with this PCI bus id, in the system's notation.
    pub fn address(&self, pci_bus_id: &str) -> Result<Option<String>, Error> {
        let device = self.device(pci_bus_id)?;
        let mut info = no_info();
        call!(self, nvmlDeviceGetPciInfo_v3(device, &mut info)).map(|()| address(&info))
    }

    /// Returns the PCI addresses at the far ends of this GPU's active NVLinks: other GPUs, or NVLink switches. The set is empty
    /// if the GPU has no links, or the library is too old to report them. An end without a known address is left out.
    pub fn nvlinks(&self, pci_bus_id: &str) -> Result<BTreeSet<String>, Error> {
        let device = self.device(pci_bus_id)?;
        let mut ends = BTreeSet::new();
        for link in 0..sys::NVML_NVLINK_MAX_LINKS {
            let mut state = sys::nvmlEnableState_enum_NVML_FEATURE_DISABLED;
            let answer = call!(self, nvmlDeviceGetNvLinkState(device, link, &mut state));
            // This error also means that the GPU does not have that many links.
            let no_such_link = |e: &Error| e.code == sys::nvmlReturn_enum_NVML_ERROR_INVALID_ARGUMENT;
            if answer.as_ref().is_err_and(no_such_link) || !supported(answer)? {
                break;
            }
            if state != sys::nvmlEnableState_enum_NVML_FEATURE_ENABLED {
                continue;
            }
            let mut end = no_info();
            if supported(call!(self, nvmlDeviceGetNvLinkRemotePciInfo_v2(device, link, &mut end)))? {
                ends.extend(address(&end));
            }
        }
        Ok(ends)
    }

    /// Subscribes to the Xids of the GPU with this PCI bus id.
    ///
    /// # Errors
    /// If a call fails, which includes a GPU or machine that does not report Xids.
    pub fn events(self, pci_bus_id: &str) -> Result<Events, Error> {
        let device = self.device(pci_bus_id)?;
        let mut set = std::ptr::null_mut();
        call!(self, nvmlEventSetCreate(&mut set))?;
        // From here on, dropping `events` frees the set.
        let events = Events { nvml: self, device, set };
        let xids = u64::from(sys::nvmlEventTypeXidCriticalError);
        call!(events.nvml, nvmlDeviceRegisterEvents(device, xids, events.set))?;
        Ok(events)
    }

    /// Counts the uncorrectable memory errors since the driver was loaded.
    fn ecc_uncorrected(&self, device: sys::nvmlDevice_t, count: &mut u64) -> Result<(), Error> {
        let (uncorrected, volatile) = (
            sys::nvmlMemoryErrorType_enum_NVML_MEMORY_ERROR_TYPE_UNCORRECTED,
            sys::nvmlEccCounterType_enum_NVML_VOLATILE_ECC,
        );
        call!(self, nvmlDeviceGetTotalEccErrors(device, uncorrected, volatile, count))
    }

    fn device(&self, pci_bus_id: &str) -> Result<sys::nvmlDevice_t, Error> {
        let id = CString::new(pci_bus_id).unwrap_or_default();
        let mut device = std::ptr::null_mut();
        call!(self, nvmlDeviceGetHandleByPciBusId_v2(id.as_ptr(), &mut device)).map(|()| device)
    }

    fn result(&self, call: &'static str, code: sys::nvmlReturn_t) -> Result<(), Error> {
        if code == sys::nvmlReturn_enum_NVML_SUCCESS {
            return Ok(());
        }
        let said = self.library.nvmlErrorString.as_ref().ok().and_then(|say| {
            // SAFETY: the library returns a zero-terminated string of its own, or null.
            unsafe {
                let text = say(code);
                (!text.is_null()).then(|| CStr::from_ptr(text).to_string_lossy().into_owned())
            }
        });
        Err(Error { call, code, said: said.unwrap_or_default() })
    }
}

fn no_info() -> sys::nvmlPciInfo_t {
    // SAFETY: it holds only numbers and character arrays, so all zeros are a valid value.
    unsafe { MaybeUninit::zeroed().assume_init() }
}

/// Returns the address, or `None` if it is missing or all zeros. No GPU or NVLink switch can be at address zero.
fn address(info: &sys::nvmlPciInfo_t) -> Option<String> {
    let text: Vec<u8> = info.busId.iter().map(|byte| *byte as u8).take_while(|byte| *byte != 0).collect();
    pci::address(&String::from_utf8_lossy(&text)).filter(|address| address != "0000:00:00.0")
}

/// Returns whether the call is supported, and passes other errors on.
fn supported(answer: Result<(), Error>) -> Result<bool, Error> {
    match answer {
        Ok(()) => Ok(true),
        Err(e) if e.code == sys::nvmlReturn_enum_NVML_ERROR_NOT_SUPPORTED => Ok(false),
        Err(e) if e.code == sys::nvmlReturn_enum_NVML_ERROR_FUNCTION_NOT_FOUND => Ok(false),
        Err(e) => Err(e),
    }
}

impl Events {
    /// Waits for the next Xid, and returns `None` if none arrives within `limit`. If several occur at once, NVML reports only the
    /// last, several times. A GPU that NVML calls lost counts as fallen off the bus, whether or not that Xid is reported.
    pub fn wait(&mut self, limit: Duration) -> Result<Option<Xid>, Error> {
        let mut event = MaybeUninit::<sys::nvmlEventData_t>::zeroed();
        let limit_ms = c_uint::try_from(limit.as_millis()).unwrap_or(c_uint::MAX);
        match call!(self.nvml, nvmlEventSetWait_v2(self.set, event.as_mut_ptr(), limit_ms)) {
            // SAFETY: it holds only numbers and a pointer that is never dereferenced, so all zeros are a valid value.
            Ok(()) => Ok(Some(Xid(unsafe { event.assume_init() }.eventData))),
            Err(e) if e.code == sys::nvmlReturn_enum_NVML_ERROR_TIMEOUT => Ok(None),
            Err(e) if e.code == sys::nvmlReturn_enum_NVML_ERROR_GPU_IS_LOST => Ok(Some(Xid::OFF_THE_BUS)),
            Err(e) => Err(e),
        }
    }

    /// Reads the GPU's current usage. This takes a few milliseconds.
    pub fn usage(&self) -> Usage {
        let (nvml, device) = (&self.nvml, self.device);
        let mut text = [0; 96];
        let named = call!(nvml, nvmlDeviceGetUUID(device, text.as_mut_ptr(), text.len() as c_uint));
        let digits = text.iter().map(|byte| *byte as u8 as char).filter(char::is_ascii_hexdigit).take(32);
        let uuid = u128::from_str_radix(&digits.collect::<String>(), 16).ok().filter(|_| named.is_ok());
        let mut rates = sys::nvmlUtilization_t { gpu: 0, memory: 0 };
        let rated = call!(nvml, nvmlDeviceGetUtilizationRates(device, &mut rates));
        let mut memory = sys::nvmlMemory_t { total: 0, free: 0, used: 0 };
        let measured = call!(nvml, nvmlDeviceGetMemoryInfo(device, &mut memory));
        let (mut celsius, mut milliwatts, mut errors) = (0, 0, 0);
        let sensor = sys::nvmlTemperatureSensors_enum_NVML_TEMPERATURE_GPU;
        let felt = call!(nvml, nvmlDeviceGetTemperature(device, sensor, &mut celsius));
        let drawn = call!(nvml, nvmlDeviceGetPowerUsage(device, &mut milliwatts));
        let counted = nvml.ecc_uncorrected(device, &mut errors);
        Usage {
            uuid: uuid.unwrap_or(0),
            utilization_percent: rated.is_ok().then_some(rates.gpu.into()),
            memory_used_bytes: measured.is_ok().then_some(memory.used),
            memory_bytes: measured.is_ok().then_some(memory.total),
            temperature_celsius: felt.is_ok().then_some(celsius.into()),
            power_milliwatts: drawn.is_ok().then_some(milliwatts.into()),
            ecc_uncorrected: counted.is_ok().then_some(errors),
        }
    }

    /// Returns the recovery action that the driver currently requests.
    ///
    /// # Errors
    /// If a call fails, which includes a library that is too old to report the action.
    pub fn recovery(&self) -> Result<Recovery, Error> {
        // SAFETY: it holds only numbers, so all zeros are a valid value.
        let mut field: sys::nvmlFieldValue_t = unsafe { MaybeUninit::zeroed().assume_init() };
        field.fieldId = sys::field_id::NVML_FI_DEV_GET_GPU_RECOVERY_ACTION;
        call!(self.nvml, nvmlDeviceGetFieldValues(self.device, 1, &mut field))?;
        self.nvml.result("nvmlDeviceGetFieldValues", field.nvmlReturn)?;
        // SAFETY: any bits are a valid number.
        Ok(Recovery::of(unsafe { field.value.uiVal }))
    }
}

impl Recovery {
    /// Decodes an action. 1, 2, 4, 6 and 7 are resets of the GPU or its bus, and restarts of the machine.
    fn of(action: u32) -> Recovery {
        match action {
            sys::nvmlDeviceGpuRecoveryAction_s_NVML_GPU_RECOVERY_ACTION_NONE => Recovery::Nothing,
            // Action 5 recovers the domain of GPUs that share memory (IMEX).
            sys::nvmlDeviceGpuRecoveryAction_s_NVML_GPU_RECOVERY_ACTION_DRAIN_P2P | 5 => Recovery::OfLinks,
            _ => Recovery::Reset,
        }
    }
}

// A drop has no way to report that releasing failed.

impl Drop for Events {
    fn drop(&mut self) {
        let _ = call!(self.nvml, nvmlEventSetFree(self.set));
    }
}

impl Drop for Nvml {
    fn drop(&mut self) {
        let _ = call!(self, nvmlShutdown());
    }
}

impl Health {
    /// Summarises the health in a word or two, for a table. The summary is `off` if there is nothing to report and no error
    /// count.
    pub fn summary(&self) -> String {
        match self {
            Health { repair_failed: Some(true), .. } => "repair failed".into(),
            Health { ecc_uncorrected: Some(count @ 1..), .. } => format!("{count} uncorrected"),
            Health { repair_pending: Some(true), .. } => "repair pending".into(),
            Health { ecc_uncorrected: Some(0), .. } => "ok".into(),
            Health { ecc_uncorrected: None, .. } => "off".into(),
        }
    }

    /// Lists the problems that an operator should attend to, and how.
    pub fn notes(&self) -> Vec<String> {
        const RESET: &str =
            "stop the processes that use it and reset it (`nvidia-smi --gpu-reset -i GPU`), or restart the machine";
        let mut notes = Vec::new();
        if let Some(count @ 1..) = self.ecc_uncorrected {
            notes.push(format!(
                "{count} error{} of its memory could not be corrected since the driver was loaded: {RESET}",
                if count == 1 { "" } else { "s" }
            ));
        }
        if self.repair_pending == Some(true) {
            notes.push(format!("a faulty part of its memory is only remapped by a reset: {RESET}"));
        }
        if self.repair_failed == Some(true) {
            notes.push("a faulty part of its memory could not be remapped: contact the vendor".into());
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_is_told_first_and_everything_is_noted() {
        let healthy = Health { ecc_uncorrected: Some(0), repair_pending: Some(false), repair_failed: Some(false) };
        assert_eq!((healthy.summary().as_str(), healthy.notes().len()), ("ok", 0));
        let off = Health { ecc_uncorrected: None, ..healthy };
        assert_eq!((off.summary().as_str(), off.notes().len()), ("off", 0));
        let pending = Health { repair_pending: Some(true), ..healthy };
        assert_eq!((pending.summary().as_str(), pending.notes().len()), ("repair pending", 1));
        let errors = Health { ecc_uncorrected: Some(1), ..pending };
        assert_eq!((errors.summary().as_str(), errors.notes().len()), ("1 uncorrected", 2));
        assert!(errors.notes()[0].starts_with("1 error of its memory could not be corrected"));
        let failed = Health { repair_failed: Some(true), ..errors };
        assert_eq!((failed.summary().as_str(), failed.notes().len()), ("repair failed", 3));
    }
}
