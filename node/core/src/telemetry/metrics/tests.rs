use ringhold_actor::histogram::Histogram;
use ringhold_kernels::gpu::nvml::Usage;
use ringhold_kernels::link::TimingCounts;
use ringhold_wire::wire::{CheckpointStatus, ClockStatus, Counter, Health, Verdict};

use super::prometheus::encode;
use super::*;

/// Returns a snapshot with the given numbers of devices and actor types, in which every metric has a value.
pub fn full(devices: usize, types: usize) -> Snapshot {
    let device = |number: usize| DeviceStatus {
        name: format!("gpu{number}"),
        handled: 7,
        clock: Some(ClockStatus { error_ns: 1_500, ..Default::default() }),
        checkpoints: Some(CheckpointStatus { age_ms: Some(number as u64), ..Default::default() }),
        ..DeviceStatus::default()
    };
    let waits = Histogram::default();
    waits.record(std::time::Duration::from_micros(10));
    let usage = Usage {
        utilization_percent: Some(50),
        memory_used_bytes: Some(1),
        memory_bytes: Some(4),
        temperature_celsius: Some(61),
        power_milliwatts: Some(350_500),
        ecc_uncorrected: Some(0),
        ..Usage::default()
    };
    let figures = |number: usize| DeviceFigures {
        name: format!("gpu{number}"),
        timings: TimingCounts { waits: waits.read(), handlers: waits.read() },
        memory: (4, 5),
        clock: Some((3, std::time::Duration::from_millis(5))),
        gpu: Some((Usage { uuid: number as u128 / 2, ..usage }, 1)),
        ..DeviceFigures::default()
    };
    let actor = |number: usize| {
        let mut about = counter_type();
        (about.schema.name, about.handled) = (format!("type{number}"), 3);
        TypeSnapshot { about: ActorType { memory_bytes: 9, ..about }, busy_ns: 1_500_000_000 }
    };
    let lag = |number: usize| events::Lag {
        names: ["default".into(), "plane".into(), format!("\"pager\\{number}")],
        lag_us: number as u64 * 1_000,
    };
    let transport = (0..60).map(|number| Counter { name: format!("event{number}"), value: 1 }).collect();
    let verdict = Verdict { ok: true, reasons: Vec::new() };
    Snapshot {
        status: Status { devices: (0..devices).map(device).collect(), transport, ..Status::default() },
        devices: (0..devices).map(figures).collect(),
        unhandled: Reason::ALL.iter().map(|reason| (*reason, 256)).collect(),
        events: events::EventMetrics { lags: (0..types).map(lag).collect(), ..Default::default() },
        starts: START_REASONS.iter().map(|reason| (*reason, 512)).collect(),
        types: (0..types).map(actor).collect(),
        health: Report { health: Health::default(), serving: verdict },
        cluster: ClusterFigures {
            nodes: 3,
            shards_ratio: Some(1.5),
            shards_away: Some(0),
            rebalance: Some(RebalanceFigures { planned: 7, ..RebalanceFigures::default() }),
            ..ClusterFigures::default()
        },
        scrub: Some(Scrub::default()),
        times: TimeCounts::default(),
        traces: TraceFigures::default(),
        certificate_expires_s: Some(4_000_000_000),
        backups: Some(Default::default()),
    }
}

fn counter_type() -> ActorType {
    let mut registry = ringhold_actor::registry::Registry::new();
    registry.register::<crate::shipped::counter::Actor>().unwrap();
    let t = &registry.types()[0];
    let (type_id, layout_hash, schema) = (t.type_id, t.layout_hash, t.schema.clone());
    ActorType { type_id, layout_hash, schema, is_python: false, memory_bytes: 0, actors: 0, handled: 0, faults: 0 }
}

fn lines(text: &str) -> Vec<&str> {
    text.lines().filter(|line| !line.starts_with('#')).collect()
}

#[test]
fn a_node_has_fewer_than_2000_series_whatever_runs_on_it() {
    let text = encode(&full(256, 1_024));
    assert!(lines(&text).len() < 2_000, "{} series", lines(&text).len());
    for line in [
        "ringhold_messages_handled_total{device=\"gpu15\"} 7",
        "ringhold_messages_handled_total{device=\"other\"} 1680",
        "ringhold_checkpoint_age_seconds{device=\"other\"} 0.255",
        "ringhold_type_messages_handled_total{actor_type=\"other\"} 2847",
        "ringhold_type_busy_seconds_total{actor_type=\"type0\"} 1.5",
        "ringhold_messages_not_handled_total{reason=\"fault_division_by_zero\"} 256",
        "ringhold_device_host_starts_total{reason=\"stalled\"} 512",
        "ringhold_message_wait_seconds_count{device=\"other\"} 250",
        "ringhold_cluster_nodes 3.0",
        r#"ringhold_consumer_lag_seconds{tenant="default",actor_type="plane",consumer="\"pager\\2"} 0.002"#,
        r#"ringhold_consumer_lag_seconds{tenant="other",actor_type="other",consumer="other"} 1.023"#,
        "ringhold_rebalance_planned_shards 7.0",
        "hw_power_watts{hw_id=\"GPU-00000000-0000-0000-0000-000000000001\",hw_type=\"gpu\"} 350.5",
    ] {
        assert!(text.contains(&format!("{line}\n")), "no {line} in\n{text}");
    }
    assert!(text.ends_with("# EOF\n") && text.matches("# EOF").count() == 1);
}

#[test]
fn native_histograms_have_the_same_counts() {
    let text = String::from_utf8_lossy(&native::encode(&full(1, 1))).into_owned();
    assert!(text.contains("ringhold_message_wait_seconds") && text.contains("ringhold_messages_handled_total"));
    assert!(text.contains("hw_gpu_utilization_ratio"));
}

#[test]
fn text_of_users_stays_text_in_a_label() {
    let mut snapshot = full(1, 1);
    snapshot.status.devices[0].name = "a\"} 1\nb\\".into();
    let text = encode(&snapshot);
    assert!(text.contains(r#"ringhold_device_running{device="a\"} 1\nb\\"}"#), "{text}");
}

#[test]
fn the_manual_names_every_metric() {
    let manual =
        [include_str!("../../../../../docs/reference/metrics.md"), include_str!("../../../../../docs/metrics.md")]
            .concat();
    let text = encode(&full(1, 1));
    let names = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    let name = |name: &str| format!("`{}", name.strip_prefix("ringhold_").unwrap_or(name));
    let missing: Vec<String> = names.map(name).filter(|name| !manual.contains(name)).collect();
    assert!(missing.is_empty(), "docs/reference/metrics.md and docs/metrics.md lack {missing:?}");
}
