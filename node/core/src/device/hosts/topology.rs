//! Finds a device's location in its machine, which is the input of the placement strategy `topology`.
//!
//! The information comes from `/sys` (or a directory that stands in for it), and from NVML's report of NVLinks. Missing
//! or invalid information is treated as unknown, and the node still starts.

use std::collections::BTreeSet;
use std::path::Path;

use ringhold_cluster::placement::Place;
use ringhold_kernels::gpu::pci;

use crate::config::CoreList;

/// The mount point of sysfs.
pub const SYSTEM: &str = "/sys";

/// Returns the location of the GPU with this PCI bus id, whose NVLinks end at `nvlinks`.
pub fn of_gpu(system: &Path, pci_bus_id: &str, nvlinks: BTreeSet<String>) -> Place {
    let Some(address) = pci::address(pci_bus_id) else { return Place::default() };
    let directory = system.join("bus/pci/devices").join(&address);
    Place {
        numa_node: numa_node(system, &directory),
        pcie_switch: pcie_switch(&directory),
        pci: Some(address),
        nvlinks,
    }
}

/// Returns the location of threads that may run on these CPUs, given in Linux's list format (`0-3,8`). Threads whose
/// CPUs span several NUMA nodes have no NUMA node.
pub fn of_cpus(system: &Path, allowed: &str) -> Place {
    let numa_node = CoreList::parse(allowed)
        .and_then(|allowed| only(nodes(system)?.into_iter().filter(|(_, cpus)| !cpus.and(&allowed).is_empty())));
    Place { numa_node, ..Place::default() }
}

/// Returns the cores that this process may use, in Linux's list format.
pub fn allowed() -> String {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let allowed = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
    allowed.unwrap_or_default().trim().into()
}

/// Returns the location of this process.
pub fn of_this_process() -> Place {
    of_cpus(Path::new(SYSTEM), &allowed())
}

/// A device that is to run on the cores of one NUMA node.
pub struct Wanted {
    /// The NUMA node of the device's GPU, if it is known.
    pub near: Option<u32>,
    pub threads: usize,
}

/// Distributes devices over a machine's NUMA nodes, and returns each device's NUMA node and cores. A GPU device gets
/// its GPU's NUMA node. Other devices go where the most cores are left. `None` means all cores, because the machine has
/// only one NUMA node, or none has enough cores.
pub fn share_out(system: &Path, allowed: &str, wanted: &[Wanted]) -> Vec<Option<(u32, CoreList)>> {
    let all = CoreList::parse(allowed).unwrap_or_default();
    let mut nodes: Vec<(u32, CoreList)> = nodes(system).unwrap_or_default();
    nodes.iter_mut().for_each(|(_, cores)| *cores = cores.and(&all));
    nodes.retain(|(_, cores)| !cores.is_empty());
    // Directory entries come in arbitrary order.
    nodes.sort_by_key(|(number, _)| *number);
    if nodes.len() < 2 {
        return wanted.iter().map(|_| None).collect();
    }
    let mut left: Vec<i64> = nodes.iter().map(|(_, cores)| cores.iter().count() as i64).collect();
    let mut shares = vec![None; wanted.len()];
    let order = (0..wanted.len())
        .filter(|n| wanted[*n].near.is_some())
        .chain((0..wanted.len()).filter(|n| wanted[*n].near.is_none()));
    for number in order {
        let Wanted { near, threads } = &wanted[number];
        let fits = |place: &usize| match near {
            Some(near) => nodes[*place].0 == *near,
            None => nodes[*place].1.iter().count() >= *threads,
        };
        // Among equal NUMA nodes, choose the first.
        if let Some(place) = (0..nodes.len()).rev().filter(fits).max_by_key(|place| left[*place]) {
            left[place] -= *threads as i64;
            shares[number] = Some(nodes[place].clone());
        }
    }
    shares
}

/// Formats a location briefly, such as `0000:3b:00.0, NUMA 1`. Switches and NVLinks are omitted, because they would not
/// fit in a table.
pub fn words(place: &Place) -> String {
    let numa = place.numa_node.map(|node| format!("NUMA {node}"));
    place.pci.clone().into_iter().chain(numa).collect::<Vec<_>>().join(", ")
}

/// Returns the NUMA node of a PCI device. Linux reports -1 if the firmware does not provide it. If the machine has only
/// one NUMA node, that node is returned.
fn numa_node(system: &Path, device: &Path) -> Option<u32> {
    let said = std::fs::read_to_string(device.join("numa_node")).ok()?;
    match said.trim() {
        "-1" => only(nodes(system)?.into_iter()),
        node => node.parse().ok(),
    }
}

/// Returns the upstream port of the nearest PCIe switch above a PCI device, if there is one.
///
/// A device's sysfs directory is nested inside the directory of the bridge above it, up to the root of the bus:
/// `…/pci0000:36/0000:36:01.0/0000:37:00.0/0000:38:04.0/0000:3b:00.0`. Only root can read the types of those bridges,
/// but their order is fixed: a root port, a switch's upstream port, one of its downstream ports, and then a GPU or
/// another switch's upstream port. So the nearest switch is the second bridge above a device, provided that there is a
/// third, the root port. A GPU directly below a root port has one bridge above it, a GPU behind an old PCI bridge has
/// two, and a GPU in a virtual machine often has none.
fn pcie_switch(device: &Path) -> Option<String> {
    let directory = device.canonicalize().ok()?;
    let above = directory.ancestors().skip(1).map_while(|directory| {
        let name = directory.file_name()?.to_str()?;
        pci::address(name).filter(|address| address == name)
    });
    match &above.collect::<Vec<_>>()[..] {
        [_, upstream, _, ..] => Some(upstream.clone()),
        _ => None,
    }
}

/// Returns the NUMA nodes that have CPUs, with their CPUs. The other NUMA nodes contain only memory, such as a GPU's or
/// memory attached to a bus.
fn nodes(system: &Path) -> Option<Vec<(u32, CoreList)>> {
    let mut nodes = Vec::new();
    for directory in std::fs::read_dir(system.join("devices/system/node")).ok()? {
        let directory = directory.ok()?;
        let Some(number) = directory.file_name().to_str().and_then(|name| name.strip_prefix("node")?.parse().ok())
        else {
            continue;
        };
        let cpus = CoreList::parse(&std::fs::read_to_string(directory.path().join("cpulist")).ok()?)?;
        if !cpus.is_empty() {
            nodes.push((number, cpus));
        }
    }
    Some(nodes)
}

/// Returns the node, if there is only one.
fn only(mut nodes: impl Iterator<Item = (u32, CoreList)>) -> Option<u32> {
    let (first, _) = nodes.next()?;
    nodes.next().is_none().then_some(first)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    /// A fake `/sys`.
    struct System(tempfile::TempDir);

    impl System {
        /// Creates a fake `/sys` with one NUMA node for each list of CPUs.
        fn new(cpus: &[&str]) -> System {
            let system = System(tempfile::tempdir().unwrap());
            for (node, cpus) in cpus.iter().enumerate() {
                let node = system.0.path().join(format!("devices/system/node/node{node}"));
                fs::create_dir_all(&node).unwrap();
                fs::write(node.join("cpulist"), format!("{cpus}\n")).unwrap();
            }
            // Add files and directories that are not NUMA nodes.
            fs::create_dir_all(system.0.path().join("devices/system/node/power")).unwrap();
            fs::write(system.0.path().join("devices/system/node/online"), "0\n").unwrap();
            system
        }

        /// Adds a device in `devices/`, and the link that the system creates for each.
        fn device(self, path: &str, numa_node: &str) -> System {
            let (directory, links) = (self.0.path().join("devices").join(path), self.0.path().join("bus/pci/devices"));
            fs::create_dir_all(&directory).unwrap();
            fs::create_dir_all(&links).unwrap();
            fs::write(directory.join("numa_node"), format!("{numa_node}\n")).unwrap();
            let link = links.join(directory.file_name().unwrap());
            symlink(Path::new("../../../devices").join(path), link).unwrap();
            self
        }

        fn gpu(&self, pci_bus_id: &str) -> Place {
            of_gpu(self.0.path(), pci_bus_id, BTreeSet::new())
        }

        fn cpus(&self, allowed: &str) -> Option<u32> {
            let place = of_cpus(self.0.path(), allowed);
            assert_eq!(place, Place { numa_node: place.numa_node, ..Place::default() });
            place.numa_node
        }
    }

    fn switch(place: &Place) -> Option<&str> {
        place.pcie_switch.as_deref()
    }

    #[test]
    fn gpus_of_one_switch_have_the_same_and_those_of_two_root_ports_none() {
        let behind = "pci0000:36/0000:36:01.0/0000:37:00.0";
        let system = System::new(&["0-7", "8-15"])
            .device(&format!("{behind}/0000:38:00.0/0000:39:00.0"), "0")
            .device(&format!("{behind}/0000:38:04.0/0000:3b:00.0"), "0")
            .device(&format!("{behind}/0000:38:08.0/0000:3c:00.0/0000:3d:00.0/0000:3e:00.0"), "0")
            .device("pci0000:80/0000:80:01.0/0000:81:00.0", "1")
            .device("pci0000:80/0000:80:03.0/0000:82:00.0", "1")
            .device("pci0000:a0/0000:a0:05.5/pci10000:e0/10000:e0:02.0/10000:e1:00.0/10000:e2:01.0", "1");
        let links = BTreeSet::from(["0000:3b:00.0".to_string()]);
        let expected = Place {
            numa_node: Some(0),
            pci: Some("0000:39:00.0".into()),
            pcie_switch: Some("0000:37:00.0".into()),
            nvlinks: links.clone(),
        };
        assert_eq!(of_gpu(system.0.path(), "00000000:39:00.0", links), expected);
        assert_eq!(switch(&system.gpu("0000:3B:00.0")), Some("0000:37:00.0"));
        assert_eq!(switch(&system.gpu("0000:3e:00.0")), Some("0000:3c:00.0"), "of two switches, the nearer");
        for apart in ["0000:81:00.0", "0000:82:00.0"] {
            let place = system.gpu(apart);
            assert_eq!((place.numa_node, switch(&place)), (Some(1), None), "{apart}");
        }
        assert_eq!(
            switch(&system.gpu("10000:e2:01.0")),
            None,
            "another bus begins there: what is above that is no bridge"
        );
    }

    #[test]
    fn a_gpu_of_which_the_system_says_nothing_is_next_to_the_only_memory_or_to_none() {
        let gpu = "pci0000:00/0000:00:05.0";
        assert_eq!(System::new(&["0-1"]).device(gpu, "-1").gpu("0000:00:05.0").numa_node, Some(0));
        assert_eq!(System::new(&["0-1", "2-3"]).device(gpu, "-1").gpu("0000:00:05.0").numa_node, None);
        assert_eq!(System::new(&["0-1", ""]).device(gpu, "-1").gpu("0000:00:05.0").numa_node, Some(0), "memory alone");
        for garbage in ["", "one", "-2", "4294967296", "0x1"] {
            let place = System::new(&["0-1"]).device(gpu, garbage).gpu("0000:00:05.0");
            assert_eq!(place, Place { pci: Some("0000:00:05.0".into()), ..Place::default() }, "{garbage}");
        }
    }

    #[test]
    fn what_the_system_does_not_have_is_not_known() {
        let system = System::new(&["0-1"]).device("pci0000:00/0000:00:05.0", "0");
        let links = BTreeSet::from(["0000:3b:00.0".to_string()]);
        let place = of_gpu(system.0.path(), "0000:99:00.0", links.clone());
        assert_eq!(place, Place { pci: Some("0000:99:00.0".into()), nvlinks: links.clone(), ..Place::default() });
        assert_eq!(of_gpu(system.0.path(), "../0000:00:05.0", links), Place::default());
        let nothing = tempfile::tempdir().unwrap();
        assert_eq!(of_cpus(&nothing.path().join("sys"), "0-1"), Place::default());
    }

    #[test]
    fn threads_are_next_to_the_memory_of_all_the_cpus_that_they_may_run_on() {
        let system = System::new(&["0-3,8-11", "4-7,12-15", ""]);
        assert_eq!(system.cpus("0-15"), None, "they float");
        assert_eq!(system.cpus("2-4"), None);
        assert_eq!((system.cpus("2-3,9"), system.cpus("12")), (Some(0), Some(1)));
        assert_eq!((system.cpus(""), system.cpus("0-x"), system.cpus("99")), (None, None, None));
        assert_eq!(System::new(&["0-1"]).cpus("0-1"), Some(0));
        assert_eq!(System::new(&["zero"]).cpus("0-1"), None);
    }

    #[test]
    fn devices_share_the_nodes_of_a_machine_out() {
        let share = |cpus: &[&str], allowed: &str, wanted: &[(Option<u32>, usize)]| -> Vec<String> {
            let wanted: Vec<Wanted> =
                wanted.iter().map(|(near, threads)| Wanted { near: *near, threads: *threads }).collect();
            let shares = share_out(System::new(cpus).0.path(), allowed, &wanted);
            shares
                .into_iter()
                .map(|share| share.map_or("any".into(), |(node, cores)| format!("{node}: {cores}")))
                .collect()
        };
        let two = ["0-7,16-23", "8-15,24-31", ""];
        assert_eq!(share(&two, "0-31", &[(None, 16)]), ["0: 0-7,16-23"]);
        assert_eq!(
            share(&two, "0-31", &[(None, 8), (None, 8), (None, 4)]),
            ["0: 0-7,16-23", "1: 8-15,24-31", "0: 0-7,16-23"]
        );
        let near_gpus = share(&two, "0-31", &[(None, 8), (Some(0), 2), (Some(0), 2)]);
        assert_eq!(near_gpus, ["1: 8-15,24-31", "0: 0-7,16-23", "0: 0-7,16-23"], "GPUs come first");
        assert_eq!(share(&two, "0-31", &[(None, 17)]), ["any"], "no node has so many");
        assert_eq!(share(&two, "4-11", &[(None, 2), (Some(7), 2)]), ["0: 4-7", "any"], "a container has some of them");
        assert_eq!(share(&two, "0-7", &[(None, 2), (Some(1), 2)]), ["any", "any"], "it has one node");
        assert_eq!(share(&["0-3"], "0-3", &[(None, 2)]), ["any"]);
    }

    #[test]
    fn a_place_is_told_in_a_few_words() {
        let place = Place { numa_node: Some(1), pci: Some("0000:3b:00.0".into()), ..Place::default() };
        assert_eq!(words(&place), "0000:3b:00.0, NUMA 1");
        assert_eq!(words(&Place { pci: None, ..place }), "NUMA 1");
        assert_eq!(words(&Place::default()), "");
    }
}
