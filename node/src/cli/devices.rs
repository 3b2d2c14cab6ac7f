//! `devices`: this machine's hardware, and the devices of its node.

use std::time::Duration;

use ringhold_kernels::gpu::nvml::Health;
use ringhold_wire::wire::DeviceState;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::Globals;
use super::connect;
use super::output::{Output, Table, bytes};
use super::status::{devices_text, with_reasons};
use crate::exit::{self, Failure};
use ringhold_node::device::machine::{Depth, Found, Machine};

/// How long to look for a node that the user has not named.
const IMPLICIT_NODE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often the device is polled until it has moved.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Shows this machine's hardware and the node's devices. The node must answer only if the user has named it. A node
/// given by address may run on another machine, so this machine is not shown then.
pub fn run(globals: &Globals, output: Output) -> Result<u8, Failure> {
    let asked = globals.tls.is_some() || globals.data_dir.is_some() || globals.config.is_some();
    let asked = asked || !globals.address.is_empty();
    let deadline = if asked { globals.deadline } else { globals.deadline.min(IMPLICIT_NODE_TIMEOUT) };
    let devices =
        match connect::run(&Globals { deadline, ..globals.clone() }, async |admin| Ok(admin.devices().await?)) {
            Ok(devices) => Ok(devices),
            Err(failure) if !asked && [exit::UNREACHABLE, exit::REFUSED].contains(&failure.code) => Err(failure),
            Err(failure) => return Err(failure),
        };
    // A small kernel would interrupt the node's, which already shows that the GPU works.
    let is_in_use = |gpu| devices.iter().flatten().any(|device| device.backend == format!("cuda:{gpu}"));
    let depth = |gpu| if is_in_use(gpu) { Depth::Measure } else { Depth::Try };
    let machine = globals.address.is_empty().then(|| Machine::inspect(depth));
    let value = json!({
        "machine": machine,
        "devices": devices.as_ref().ok().map(|devices| with_reasons(&json!({"devices": devices}), devices)["devices"].take()),
        "no_node": devices.as_ref().err().map(|failure| &failure.message),
    });
    output.result(value, || {
        let mut text = machine.as_ref().map(machine_text).unwrap_or_default();
        match &devices {
            Ok(devices) if machine.is_some() => text.push_str(&format!("\n{}", devices_text(devices))),
            Ok(devices) => text.push_str(&devices_text(devices)),
            Err(failure) if failure.code == exit::UNREACHABLE => {
                text.push_str("\nno node is running with this data directory: `ringhold node start` starts one\n");
            }
            Err(failure) => text.push_str(&format!("\nits node did not report its devices: {}\n", failure.message)),
        }
        text
    });
    Ok(exit::OK)
}

pub fn retry(globals: &Globals, device: &str, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |admin| {
        let backends = admin.retry_device(device).await?;
        output.result(json!({"device": device, "backends": backends}), || match &backends[..] {
            [] => format!("{device} runs on its own backend: there is nothing to retry\n"),
            names => format!("{device} retries {}; `ringhold status` shows the result\n", names.join(", ")),
        });
        Ok(exit::OK)
    })
}

/// Moves a device to its fallback, and waits until it has moved: the GPU must not be pulled out while it still runs the
/// device.
pub fn fallback(globals: &Globals, name: &str, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |admin| {
        let until = Instant::now() + globals.deadline;
        let to = admin.fall_back(name).await?;
        loop {
            let devices = admin.devices().await?;
            if let Some(device) = devices.iter().find(|device| device.name == name)
                && device.backend == to
                && device.state == DeviceState::Running
            {
                output.result(json!({"device": name, "backend": to}), || {
                    format!("{name} runs on {to}, until `ringhold devices retry {name}`\n")
                });
                return Ok(exit::OK);
            }
            if Instant::now() >= until {
                let text =
                    format!("{name} does not run on {to} yet, but may do so later: `ringhold status` shows its state");
                return Err(Failure::new(exit::DEADLINE, text));
            }
            sleep(POLL_INTERVAL).await;
        }
    })
}

fn machine_text(machine: &Machine) -> String {
    let mut facts = Table::new(["", ""]);
    let mut fact = |name: &str, value: String| facts.row([name.into(), value]);
    let cores = machine.cpu.cores;
    let cores = format!("{cores} core{}", if cores == 1 { "" } else { "s" });
    let numa = machine.cpu.numa_node.map(|node| format!("NUMA {node}"));
    fact("CPU", machine.cpu.name.iter().cloned().chain([cores]).chain(numa).collect::<Vec<_>>().join(", "));
    if let Some(driver) = &machine.driver {
        let release = driver.release.as_ref().map(|release| format!("{release}, ")).unwrap_or_default();
        fact("driver", format!("{release}runs CUDA up to {}", driver.cuda));
    }
    match (&machine.compiler, &machine.no_compiler) {
        // Without a GPU, no compiler is needed.
        _ if machine.gpus.is_empty() => {}
        (Some(compiler), _) => {
            fact("compiler", format!("NVRTC {} ({})", compiler.toolchain.version, compiler.file.display()))
        }
        (None, why) => fact("compiler", why.clone().unwrap_or_default()),
    }
    if let Some(why) = &machine.no_nvml {
        fact("GPU memory errors", format!("not known: {why}"));
    }
    if let Some(why) = &machine.no_gpus {
        fact("GPUs", why.clone());
    }
    let mut text = facts.body();
    if !machine.gpus.is_empty() {
        text.push_str(&format!("\n{}", gpus_table(machine).text()));
        for found in &machine.gpus {
            text.push_str(&reasons(found));
        }
    }
    text
}

fn gpus_table(machine: &Machine) -> Table {
    let mut table =
        Table::new(["GPU", "NAME", ">COMPUTE", ">MEMORY", ">FREE", ">SMS", ">NUMA NODE", "PCI BUS", "ECC", "USABLE"]);
    for found in &machine.gpus {
        match found {
            Found::Gpu { gpu, memory_free_bytes, usable, health, place, .. } => table.row([
                format!("cuda:{}", gpu.number),
                gpu.name.clone(),
                gpu.capability.to_string(),
                bytes(gpu.memory_bytes),
                memory_free_bytes.map(bytes).unwrap_or_default(),
                gpu.multiprocessors.to_string(),
                place.numa_node.map(|node| node.to_string()).unwrap_or_default(),
                gpu.pci_bus_id.clone(),
                health.as_ref().map(Health::summary).unwrap_or_default(),
                if *usable { "yes" } else { "no" }.into(),
            ]),
            Found::Broken { number, .. } => {
                let mut row: [String; 10] = Default::default();
                (row[0], row[9]) = (format!("cuda:{number}"), "no".into());
                table.row(row);
            }
        }
    }
    table
}

/// Lists why a GPU is not usable, its warnings, and its interconnects.
fn reasons(found: &Found) -> String {
    match found {
        Found::Gpu { gpu, unmet, health, no_health, place, no_nvlinks, .. } => {
            let unknown = no_health.as_ref().map(|why| format!("errors of its memory are not known: {why}"));
            let notes = health.iter().flat_map(Health::notes).chain(unknown);
            let switch = place.pcie_switch.iter().map(|switch| format!("it is behind the PCIe switch {switch}"));
            let ends = place.nvlinks.iter().cloned().collect::<Vec<_>>().join(", ");
            let links = (!ends.is_empty()).then(|| format!("its NVLinks end at {ends}"));
            let no_links = no_nvlinks.as_ref().map(|why| format!("where its NVLinks end is not known: {why}"));
            let near = switch.chain(links).chain(no_links);
            let lines = unmet.iter().map(ToString::to_string).chain(notes).chain(near);
            lines.map(|line| format!("cuda:{}: {line}\n", gpu.number)).collect()
        }
        Found::Broken { number, error } => format!("cuda:{number}: it does not answer: {error}\n"),
    }
}
