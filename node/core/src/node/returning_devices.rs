//! Keeps a node's existing devices when GPUs are added or removed.

use std::collections::HashSet;

use crate::config::{self, DeviceKind};
use crate::device::cuda;
use crate::device::host::Planned;

/// Expands the `auto` tables of a configuration so that they include the devices that have checkpoints (`kept`) but are
/// not planned now.
///
/// There are two causes. If a GPU was removed, its device continues without the GPU. If a GPU was added, its device
/// runs beside the CPU device, which keeps its shards. Returns `None` if all devices with checkpoints are planned, or
/// if neither cause explains the missing ones.
pub(super) fn as_they_were(devices: &config::Devices, planned: &[Planned], kept: &[String]) -> Option<config::Devices> {
    let has_all = |devices: &config::Devices| {
        let names: HashSet<String> = (0..devices.0.len()).map(|index| devices.name(index)).collect();
        kept.iter().all(|name| names.contains(name))
    };
    if has_all(&config::Devices(planned.iter().map(|planned| planned.device.clone()).collect())) {
        return None;
    }
    let is_auto = |device: &config::Device| device.kind == DeviceKind::Auto && device.host == config::Host::Process;
    let place = devices.0.iter().position(is_auto)?;
    let (auto, autos) = (&devices.0[place], devices.0.iter().filter(|device| is_auto(device)).count());
    // Each `auto` table expands to the same number of devices.
    let now = &planned[place..][..(planned.len() + autos - devices.0.len()) / autos];
    let gpus: Vec<u32> =
        now.iter().map(|now| &now.device).filter(|d| d.kind == DeviceKind::Cuda).map(|d| d.gpu).collect();
    let with = |cpu: bool, count: usize| {
        // Missing GPUs are numbered from 0, as they were while present.
        let on = if count == gpus.len() { gpus.clone() } else { (0..count as u32).collect() };
        let cpu = cpu.then(|| config::Device { kind: DeviceKind::Cpu, ..auto.clone() });
        let mut all = devices.0.clone();
        all.splice(place..=place, cpu.into_iter().chain(cuda::on_each(auto, on.into_iter())));
        config::Devices(all)
    };
    // Take the fewest devices that cover all checkpoints. A named device keeps its name on a GPU, so it needs no extra
    // CPU device.
    let counts = gpus.len()..=gpus.len() + kept.len();
    let mut some = counts.flat_map(|count| [with(false, count), with(auto.name.is_none(), count)]);
    some.find(has_all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Device;

    /// Returns the names and GPUs of the devices that `tables` expand to, given the machine's current `gpus` and the
    /// names of its former devices (`kept`).
    fn started(tables: &[(DeviceKind, Option<&str>)], gpus: &[u32], kept: &[&str]) -> Vec<(String, Option<u32>)> {
        let device = |(kind, name): &(DeviceKind, Option<&str>)| Device {
            kind: *kind,
            name: name.map(String::from),
            ..Device::default()
        };
        let devices = config::Devices(tables.iter().map(device).collect());
        let on_this_machine = |device: &Device| match device.kind {
            DeviceKind::Auto if !gpus.is_empty() => cuda::on_each(device, gpus.iter().copied()).collect(),
            DeviceKind::Auto => vec![Device { kind: DeviceKind::Cpu, ..device.clone() }],
            _ => vec![device.clone()],
        };
        let plan = |devices: &config::Devices| -> Vec<Planned> {
            let planned = |device| Planned { device, unusable: None, fallbacks: Vec::new(), place: Default::default() };
            devices.0.iter().flat_map(on_this_machine).map(planned).collect()
        };
        let kept: Vec<String> = kept.iter().map(|name| name.to_string()).collect();
        let mut planned = plan(&devices);
        if let Some(devices) = as_they_were(&devices, &planned, &kept) {
            planned = plan(&devices);
        }
        let all = config::Devices(planned.into_iter().map(|planned| planned.device).collect());
        let described = |(index, device): (usize, &Device)| {
            (all.name(index), (device.kind == DeviceKind::Cuda).then_some(device.gpu))
        };
        all.0.iter().enumerate().map(described).collect()
    }

    #[test]
    fn a_node_whose_devices_are_left_to_it_has_those_again_that_it_had_whatever_gpus_came_and_went() {
        let auto = [(DeviceKind::Auto, None)];
        let cpu = |name: &str| (name.to_string(), None);
        let gpu = |name: &str, gpu| (name.to_string(), Some(gpu));
        assert_eq!(started(&auto, &[0], &[]), [gpu("cuda0", 0)], "it had none");
        assert_eq!(started(&auto, &[0], &["cpu0"]), [cpu("cpu0"), gpu("cuda0", 0)], "a GPU has come");
        assert_eq!(started(&auto, &[1, 2], &["cpu0"]), [cpu("cpu0"), gpu("cuda0", 1), gpu("cuda1", 2)]);
        assert_eq!(started(&auto, &[0, 1], &["cpu0", "cuda0"]), [cpu("cpu0"), gpu("cuda0", 0), gpu("cuda1", 1)]);
        assert_eq!(started(&auto, &[], &["cpu0", "cuda0"]), [cpu("cpu0"), gpu("cuda0", 0)], "it is gone again");
        assert_eq!(started(&auto, &[], &["cuda0", "cuda1"]), [gpu("cuda0", 0), gpu("cuda1", 1)]);
        assert_eq!(started(&auto, &[1], &["cuda0", "cuda1"]), [gpu("cuda0", 0), gpu("cuda1", 1)], "the first is gone");

        let named = [(DeviceKind::Auto, Some("fast"))];
        assert_eq!(started(&named, &[0], &["fast"]), [gpu("fast", 0)], "it continues on the GPU");
        assert_eq!(started(&named, &[0], &["fast", "fast-1"]), [gpu("fast", 0), gpu("fast-1", 1)]);

        let two = [(DeviceKind::Auto, None), (DeviceKind::Cpu, None)];
        assert_eq!(started(&two, &[0], &["cpu0", "cpu1"]), [cpu("cpu0"), gpu("cuda0", 0), cpu("cpu1")]);
        assert_eq!(started(&auto, &[0], &["another"]), [gpu("cuda0", 0)], "no GPU explains that: the node says so");
    }
}
