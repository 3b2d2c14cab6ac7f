//! The defaults of all settings.

use std::collections::BTreeMap;
use std::time::Duration;

use ringhold_cluster::control;

use super::{
    Actors, Backup, Checkpoints, Cores, DeadLetters, Device, DeviceKind, Devices, Fallback, Host, LISTEN, Limits, Node,
    Overflow, Queues, Supervision, Telemetry,
};

impl Default for Node {
    fn default() -> Node {
        Node {
            name: None,
            cluster: "ringhold".into(),
            data_dir: "ringhold-data".into(),
            listen: LISTEN,
            advertise: None,
            zone: None,
            join: Vec::new(),
            lease: control::Timing::default().lease,
            drain_timeout: Duration::from_secs(30),
        }
    }
}

impl Default for Devices {
    fn default() -> Devices {
        Devices(vec![Device::default()])
    }
}

impl Default for Device {
    fn default() -> Device {
        Device {
            kind: DeviceKind::Auto,
            name: None,
            workers: None,
            gpu: 0,
            memory_bytes: None,
            cores: Cores::Auto,
            host: Host::Process,
            fallback: Fallback::Auto,
            share: None,
        }
    }
}

impl Default for Queues {
    fn default() -> Queues {
        Queues {
            ingress_slots: 16_384,
            egress_slots: 16_384,
            inbox_slots: 16_384,
            slot_bytes: 128,
            overflow: Overflow::Block,
            high_water_percent: 80,
            low_water_percent: 60,
            target_delay: Duration::from_millis(10),
            refuse_after: Duration::from_secs(10),
            batch_messages: 256,
            batch_delay: Duration::ZERO,
        }
    }
}

impl Default for Actors {
    fn default() -> Actors {
        Actors {
            source: None,
            program: true,
            fast: Vec::new(),
            threads_per_actor: 1_024,
            committed: Vec::new(),
            shared: Vec::new(),
            deadlines: BTreeMap::new(),
        }
    }
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { sessions: 1_024, memory_bytes: None }
    }
}

impl Default for Checkpoints {
    fn default() -> Checkpoints {
        Checkpoints {
            enabled: true,
            interval: Duration::from_secs(1),
            committed_interval: Duration::from_millis(10),
            retained_bytes: 256 << 20,
            kept: 2,
            scrub_interval: Duration::from_secs(6 * 3_600),
            scrub_bytes_per_second: 8 << 20,
        }
    }
}

impl Default for Backup {
    fn default() -> Backup {
        Backup { destination: None, interval: Duration::from_secs(24 * 3_600), kept: 7 }
    }
}

impl Default for Telemetry {
    fn default() -> Telemetry {
        Telemetry { otlp: None, traced_one_in: 100 }
    }
}

impl Default for DeadLetters {
    fn default() -> DeadLetters {
        DeadLetters { kept: 10_000 }
    }
}

impl Default for Supervision {
    fn default() -> Supervision {
        Supervision {
            stalled_after: Duration::from_secs(5),
            restart_backoff_min: Duration::from_millis(50),
            restart_backoff_max: Duration::from_secs(10),
            breaker_failures: 5,
            breaker_window: Duration::from_secs(60),
            breaker_retry_min: Duration::from_secs(10),
            breaker_retry_max: Duration::from_secs(600),
        }
    }
}
