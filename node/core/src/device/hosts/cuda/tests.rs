use super::*;

fn usable(multiprocessors: u32) -> ProbedGpu {
    ProbedGpu { name: "H100".into(), multiprocessors, usable: true, ..ProbedGpu::default() }
}

fn old() -> ProbedGpu {
    ProbedGpu { unmet: vec![Reason { reason: "it is too old".into() }], ..ProbedGpu::default() }
}

fn device(kind: DeviceKind) -> config::Device {
    config::Device { kind, ..config::Device::default() }
}

fn cpus() -> placement::Place {
    placement::Place { numa_node: Some(3), ..Default::default() }
}

fn decided(devices: Vec<config::Device>, gpus: Vec<ProbedGpu>) -> Vec<Planned> {
    let no_gpus = gpus.is_empty().then(|| "there is no driver".to_string());
    decide(&config::Devices(devices), &Probed { gpus, no_gpus, driver_fails: false }, &cpus())
}

fn planned(devices: Vec<config::Device>, gpus: Vec<ProbedGpu>) -> Vec<(String, u32, Option<u32>)> {
    let planned = decided(devices, gpus);
    assert!(planned.iter().all(|planned| planned.unusable.is_none()), "{planned:?}");
    let devices = config::Devices(planned.into_iter().map(|planned| planned.device).collect());
    let described = |index: usize| (devices.name(index), devices.0[index].gpu, devices.0[index].workers);
    (0..devices.0.len()).map(described).collect()
}

#[test]
fn auto_is_every_usable_gpu_and_otherwise_the_cpu() {
    let auto = || vec![config::Device::default()];
    assert_eq!(planned(auto(), vec![]), [("cpu0".into(), 0, None)]);
    assert_eq!(planned(auto(), vec![old()]), [("cpu0".into(), 0, None)]);
    let two = vec![usable(132), old(), usable(16)];
    assert_eq!(planned(auto(), two), [("cuda0".into(), 0, Some(123)), ("cuda1".into(), 2, Some(13))]);
    let inside = config::Device { host: Host::InProcess, ..config::Device::default() };
    assert_eq!(planned(vec![inside], vec![usable(132)]), [("cpu0".into(), 0, None)]);
}

#[test]
fn auto_takes_a_gpu_with_a_display_only_if_there_is_no_other_and_leaves_half_of_the_budget() {
    let auto = || vec![config::Device::default()];
    let display = || ProbedGpu { kernel_timeout: true, memory_bytes: 8 << 30, ..usable(24) };
    assert_eq!(planned(auto(), vec![display(), usable(132)]), [("cuda0".into(), 1, Some(123))]);
    assert_eq!(planned(auto(), vec![old(), display()]), [("cuda0".into(), 1, Some(21))]);
    assert_eq!(decided(auto(), vec![display()])[0].device.memory_bytes, Some(3 << 30));
}

#[test]
fn devices_on_one_gpu_divide_its_multiprocessors() {
    let two = vec![device(DeviceKind::Cuda), device(DeviceKind::Cuda), device(DeviceKind::Cpu)];
    let expected = [("cuda0".into(), 0, Some(61)), ("cuda1".into(), 0, Some(61)), ("cpu0".into(), 0, None)];
    assert_eq!(planned(two, vec![usable(132)]), expected);
    let few = config::Device { workers: Some(3), ..device(DeviceKind::Cuda) };
    assert_eq!(planned(vec![few], vec![usable(132)]), [("cuda0".into(), 0, Some(3))]);
}

#[test]
fn a_device_takes_three_quarters_of_its_gpus_memory_with_the_others_on_it_unless_it_is_told() {
    let of = |memory_gib: u64| ProbedGpu { memory_bytes: memory_gib << 30, ..usable(132) };
    let told = config::Device { gpu: 1, memory_bytes: Some(5 << 30), ..device(DeviceKind::Cuda) };
    let devices = vec![device(DeviceKind::Cuda), device(DeviceKind::Cuda), told, device(DeviceKind::Cpu)];
    let takes = |gpus| decided(devices.clone(), gpus).iter().map(|p| p.device.memory_bytes).collect::<Vec<_>>();
    assert_eq!(takes(vec![of(80), of(16)]), [Some(30 << 30), Some(30 << 30), Some(5 << 30), None]);
    assert_eq!(takes(vec![]), [None, None, Some(5 << 30), None], "not known");
    let busy = ProbedGpu { memory_free_bytes: Some(20 << 30), ..of(80) };
    assert_eq!(takes(vec![busy])[..2], [Some(6 << 30); 2]);
    assert_eq!(takes(vec![ProbedGpu { integrated: true, ..of(128) }])[..2], [Some(16 << 30); 2]);
}

#[test]
fn a_device_is_where_the_gpu_is_that_it_is_configured_for_and_otherwise_where_the_cpus_are() {
    let at = |pci: &str| placement::Place { pci: Some(pci.into()), ..Default::default() };
    let gone = ProbedGpu { usable: false, place: at("0000:af:00.0"), ..usable(132) };
    let gpus = vec![ProbedGpu { place: at("0000:3b:00.0"), ..usable(132) }, gone];
    let on = |gpu| config::Device { gpu, ..device(DeviceKind::Cuda) };
    let devices = vec![device(DeviceKind::Cpu), on(1), on(0), device(DeviceKind::Emulated), on(7)];
    let planned = decided(devices, gpus);
    assert_eq!(planned[1].fallbacks.last().map(|last| last.kind), Some(DeviceKind::Cpu));
    let places: Vec<_> = planned.into_iter().map(|planned| planned.place).collect();
    let unknown = placement::Place::default();
    assert_eq!(places, [cpus(), at("0000:af:00.0"), at("0000:3b:00.0"), cpus(), unknown]);
}

#[test]
fn devices_that_share_a_gpu_take_turns_without_a_service_that_runs_them_side_by_side() {
    let said = |mps, gpus: &[u32]| {
        let devices = gpus.iter().map(|gpu| config::Device { gpu: *gpu, ..device(DeviceKind::Cuda) }).collect();
        let gpus = || vec![ProbedGpu { mps, ..usable(132) }, ProbedGpu { mps, ..usable(132) }];
        take_turns(&decided(devices, gpus()), &Probed { gpus: gpus(), ..Probed::default() })
    };
    assert!(said(Some(false), &[0, 1]).is_empty() && said(Some(true), &[1, 1]).is_empty());
    for mps in [Some(false), None] {
        let said = said(mps, &[1, 0, 1]);
        assert!(said.len() == 1 && said[0].starts_with("devices `cuda0` and `cuda2` share cuda:1,"), "{said:?}");
    }
}

#[test]
fn the_systems_gpus_are_counted_whether_their_driver_runs_or_not() {
    let system = tempfile::tempdir().unwrap();
    assert_eq!(gpus_in(system.path()), 0);
    let others = [("0x10de", "0x040300"), ("0x8086", "0x030000")];
    for (number, (vendor, class)) in [("0x10de", "0x030200"), ("0x10de", "0x030000")].iter().chain(&others).enumerate()
    {
        let device = system.path().join(format!("bus/pci/devices/0000:{number:02}:00.0"));
        std::fs::create_dir_all(&device).unwrap();
        std::fs::write(device.join("vendor"), format!("{vendor}\n")).unwrap();
        std::fs::write(device.join("class"), format!("{class}\n")).unwrap();
    }
    assert_eq!(gpus_in(system.path()), 2);
}

#[test]
fn a_node_that_asks_for_no_gpu_waits_less_than_ten_seconds_for_one() {
    let timeout = |kind, gpus| probe_timeout(&config::Devices(vec![device(kind)]), gpus).as_secs();
    assert_eq!([0, 1, 8].map(|gpus| timeout(DeviceKind::Auto, gpus)), [9, 9, 37]);
    assert_eq!(timeout(DeviceKind::Cuda, 1), 34);
}

#[test]
fn a_call_is_late_only_if_it_has_not_come_back() {
    let (late, heard) = mpsc::channel();
    let told = late.clone();
    assert_eq!(within(Duration::from_secs(60), || 7, move || told.send(()).unwrap()), 7);
    assert!(heard.try_recv().is_err());
    let told = late.clone();
    // The call returns once it is late.
    within(Duration::from_millis(1), || heard.recv().unwrap(), move || told.send(()).unwrap());
}

#[test]
fn a_gpu_that_is_asked_for_and_cannot_be_had_has_its_reason() {
    let why = |gpu, gpus| {
        let asked = config::Device { gpu, ..device(DeviceKind::Cuda) };
        decided(vec![asked], gpus).remove(0).unusable.expect("it cannot be had")
    };
    assert_eq!(why(0, vec![old()]), "it is too old");
    assert_eq!(why(3, vec![usable(132)]), "this machine has 1, numbered from 0");
    assert_eq!(why(0, vec![]), "there is no driver");
}

#[test]
fn a_gpu_that_fails_is_followed_by_one_that_no_device_is_on_and_then_by_the_cpu() {
    let fallbacks = |fallback, kind, gpus| {
        let device = config::Device { fallback, gpu: 1, ..device(kind) };
        let planned = decided(vec![device], gpus).remove(0);
        let described = |device: &config::Device| (device.kind, device.gpu, device.workers);
        planned.fallbacks.iter().map(described).collect::<Vec<_>>()
    };
    let gpus = || vec![usable(132), usable(132), old(), usable(16)];
    let cpu = (DeviceKind::Cpu, 0, None);
    let others = [(DeviceKind::Cuda, 0, Some(123)), (DeviceKind::Cuda, 3, Some(13)), cpu];
    assert_eq!(fallbacks(Fallback::Auto, DeviceKind::Cuda, gpus()), others);
    assert_eq!(fallbacks(Fallback::Cpu, DeviceKind::Cuda, gpus()), [cpu]);
    assert_eq!(fallbacks(Fallback::None, DeviceKind::Cuda, gpus()), []);
    assert_eq!(fallbacks(Fallback::Auto, DeviceKind::Cuda, vec![]), [cpu]);
    assert_eq!(fallbacks(Fallback::Auto, DeviceKind::Emulated, vec![]), [cpu]);
    assert_eq!(fallbacks(Fallback::Auto, DeviceKind::Cpu, vec![]), []);
}

#[test]
fn devices_get_the_cores_that_they_are_near_to_or_that_were_asked_for() {
    let system = tempfile::tempdir().unwrap();
    for (node, cores) in [(0, "0-7"), (1, "8-15")] {
        let directory = system.path().join(format!("devices/system/node/node{node}"));
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join("cpulist"), cores).unwrap();
    }
    let near =
        |node| ProbedGpu { place: placement::Place { numa_node: Some(node), ..Default::default() }, ..usable(132) };
    let listed = |text| Cores::These(config::CoreList::parse(text).unwrap());
    let asked = config::Device { cores: listed("2-3"), ..device(DeviceKind::Cpu) };
    let off = config::Device { cores: Cores::Any, ..device(DeviceKind::Cpu) };
    let some = config::Device { workers: Some(4), ..device(DeviceKind::Cpu) };
    let mut planned = decided(vec![some, asked, off, device(DeviceKind::Cuda)], vec![near(0)]);
    settle_cores(&mut planned, system.path(), "0-15");
    let cores: Vec<_> = planned.iter().map(|planned| planned.device.cores.clone()).collect();
    assert_eq!(cores, [listed("8-15"), listed("2-3"), Cores::Any, listed("0-7")]);
    let places: Vec<_> = planned.iter().map(|planned| planned.place.numa_node).collect();
    assert_eq!(places, [Some(1), Some(0), Some(3), Some(0)], "one without cores of its own is where its node is");
    assert_eq!(planned[1].device.workers, Some(2));
    assert!(planned[3].fallbacks.iter().all(|fallback| fallback.cores == listed("0-7")));
}

#[ringhold::actor]
pub mod copier {
    pub struct State {
        pub cells: [u64; 8192],
    }

    pub enum Message {
        Reverse,
    }

    pub fn handle(state: &mut State, _message: Message, _ctx: &mut Context) {
        let copy = state.cells;
        for i in 0..8192u32 {
            state.cells[i] = copy[8191 - i];
        }
    }
}

#[test]
fn an_oversized_stack_names_its_actor() {
    let mut registry = Registry::new();
    registry.register::<copier::Actor>().unwrap();
    crate::shipped::register(&mut registry).unwrap();
    let error = launch::Error::Stack {
        gpu: "cuda:0".into(),
        needs_bytes: 65_800,
        limit_bytes: 9_000,
        threads: 2_048,
        fits_unused_gpu: false,
    };
    let Failed { ending, message } = with_actor(error, &registry);
    assert_eq!(ending, ExitReason::StackTooLarge);
    assert!(message.starts_with("cannot run actor type `copier`: the ring kernel needs 65 KiB"), "{message}");
}
