//! The table of all fields: name, rule, documentation.

use super::cores::CoresRule;
use super::location::LocationRule;
use super::rule::{
    Address, AutoOr, Choice, HostPort, HostPorts, Name, Names, Optional, PathTo, PowerOfTwo, Range, Span, Spans, Url,
};
use super::{Config, Device, DeviceKind, Fallback, Host, Overflow, Visitor};
use crate::runtime::logs::{Format, Level};

impl Device {
    fn visit<V: Visitor>(&mut self, v: &mut V) {
        v.field(
            "kind",
            &mut self.kind,
            Choice(&DeviceKind::ALL),
            "The kind of device. auto: a device on each GPU that can run one, or a CPU device if there is none. cpu: \
             threads. cuda: an NVIDIA GPU; `ringhold devices` lists those of this machine. emulated: the ring kernel \
             of a GPU, compiled by this machine's C++ compiler and run by threads, to try and test it without a GPU; \
             it is slow.",
        );
        v.field(
            "name",
            &mut self.name,
            Optional(Name, "cpu0"),
            "A unique name for display. Unset: its kind and number, such as cpu0.",
        );
        v.field(
            "workers",
            &mut self.workers,
            AutoOr(Range::new(1, 1_024)),
            "Event loops: threads on a CPU, blocks on a GPU. auto: half of the machine's cores, because the node and \
             its clients need some too; on a GPU, as many as it runs at once.",
        );
        v.field(
            "gpu",
            &mut self.gpu,
            Range::new(0, 255),
            "The GPU of a cuda device: the N of `cuda:N` in `ringhold devices`.",
        );
        v.field(
            "memory_bytes",
            &mut self.memory_bytes,
            Optional(Range::new(32 << 20, 1 << 40), "17179869184"),
            "The memory that a cuda device takes from its GPU, for actors, waiting messages, timers and checkpoints. \
             Unset: about three quarters of its free memory, or one quarter on an integrated GPU, shared with the other \
             devices on it. An emulated device takes 1 GiB.",
        );
        v.field(
            "cores",
            &mut self.cores,
            CoresRule,
            "The processor cores that the device's threads run on, which also decides their preferred memory. auto: \
             the cores of one NUMA node, for a GPU the nearest one. off: all cores that the node may use.",
        );
        v.field(
            "host",
            &mut self.host,
            Choice(&[("process", Host::Process), ("in-process", Host::InProcess)]),
            "process: in a process of its own, whose crash costs a recovery from the last checkpoint and nothing else. \
             in-process: inside the node, for embedding; CPU devices only.",
        );
        v.field(
            "fallback",
            &mut self.fallback,
            Choice(&[("auto", Fallback::Auto), ("cpu", Fallback::Cpu), ("none", Fallback::None)]),
            "The backend that a device fails over to, from its last checkpoint, if its GPU fails permanently. The \
             device moves back once that GPU is available again. auto: an unused GPU, then the CPU. cpu: the CPU. \
             none: the device fails.",
        );
        v.field(
            "share",
            &mut self.share,
            Optional(Choice(&[("on", true), ("off", false)]), "on"),
            "on: the device leaves its GPU to other programs while it is idle, and takes less of its memory. off: its \
             kernel never ends. A GPU that drives a display is always shared. Unset: on if the node's environment has \
             RINGHOLD_SHARE_GPU=1.",
        );
    }
}

impl Config {
    /// Visits every field, with its rule and its documentation.
    pub(super) fn visit<V: Visitor>(&mut self, v: &mut V) {
        let node = &mut self.node;
        v.section("node", "The node itself.");
        v.field("name", &mut node.name, Optional(Name, "node-1"), "A name for display. Unset: the host's name.");
        v.field(
            "cluster",
            &mut node.cluster,
            Name,
            "The name of the cluster that the node founds or joins. Clients can require it.",
        );
        v.field(
            "data_dir",
            &mut node.data_dir,
            PathTo,
            "The directory for everything that the node stores: checkpoints, replicas of other nodes' checkpoints, \
             the cluster state, dead letters, its id and certificates. Created if it does not exist. Relative paths \
             start at the node's working directory.",
        );
        v.field(
            "listen",
            &mut node.listen,
            Address,
            "The address on which it listens for clients and other nodes, over QUIC (UDP).",
        );
        v.field(
            "advertise",
            &mut node.advertise,
            Optional(HostPort, "node-1.example:7420"),
            "The address that other nodes are given to reach it. Unset: the address on which it listens or, if that is \
             every address, the host's name.",
        );
        v.field(
            "zone",
            &mut node.zone,
            Optional(Name, "rack-4"),
            "The failure domain, such as a rack: a device's checkpoints are copied to nodes of other zones if there \
             are any.",
        );
        v.field(
            "join",
            &mut node.join,
            HostPorts,
            "Nodes of the cluster to join; a few reachable ones are enough. A member learns the other nodes' \
             addresses automatically, and also uses this list to find nodes that have moved. Empty: a node without a \
             cluster founds one.",
        );
        v.field(
            "lease",
            &mut node.lease,
            Span::new(200, 60_000),
            "How long the node may run its devices without hearing from the cluster's leader. After that it pauses \
             them, and a quarter of that time later other nodes take them over. A shorter lease makes failover faster; \
             with a longer one, a node that is paused or short of processors is not taken for dead. The same on all \
             nodes of a cluster.",
        );
        v.field(
            "drain_timeout",
            &mut node.drain_timeout,
            Span::new(0, 3_600_000),
            "On SIGTERM or SIGINT the node accepts no new messages and answers pending asks, for at most this long. Its \
             actors resume from a final checkpoint; if checkpoints are off, the node first lets them finish their \
             work.",
        );

        let tls = &mut self.tls;
        v.section(
            "tls",
            "Every connection uses mutual TLS. Set all three, or none: then the node creates a certificate authority \
             of its own in `tls` under data_dir, with certificates for itself and for clients on this machine.",
        );
        v.field(
            "ca_file",
            &mut tls.ca_file,
            Optional(PathTo, "/etc/ringhold/ca.pem"),
            "The authority that signs the certificates of nodes and clients. PEM.",
        );
        v.field(
            "certificate_file",
            &mut tls.certificate_file,
            Optional(PathTo, "/etc/ringhold/node.pem"),
            "The node's certificate, followed by any between it and the authority. PEM.",
        );
        v.field(
            "key_file",
            &mut tls.key_file,
            Optional(PathTo, "/etc/ringhold/node-key.pem"),
            "The private key of the node's certificate. PEM.",
        );

        v.sections(
            "devices",
            "What runs the actors: one [[devices]] table for each device, at least one. `devices=\"auto\"`, before any \
             section, stands for one table of kind auto.",
            &mut self.devices.0,
            Device::visit,
        );

        let queues = &mut self.queues;
        let slots = PowerOfTwo::new(16, 1 << 20);
        v.section(
            "queues",
            "The queues of each device. A queue takes the memory of its slots, and on a CPU also that of longer messages. Full queues slow \
             clients down, or do what `overflow` says. Messages between actors that find no room wait in ordinary \
             memory.",
        );
        v.field("ingress_slots", &mut queues.ingress_slots, slots, "Messages on their way into the device.");
        v.field("egress_slots", &mut queues.egress_slots, slots, "Messages on their way out of the device.");
        v.field(
            "inbox_slots",
            &mut queues.inbox_slots,
            slots,
            "Messages that wait at each worker. On a GPU, up to about as many again from other workers, and fewer in proportion if its slots exceed 128 bytes.",
        );
        v.field(
            "slot_bytes",
            &mut queues.slot_bytes,
            PowerOfTwo::new(64, 4_096),
            "The least size of a slot, for tuning. On a CPU, a message that exceeds its slot lies beside it. A GPU gets \
             slots that hold the largest message, reply or event of its actor types.",
        );
        v.field(
            "overflow",
            &mut queues.overflow,
            Choice(&[
                ("block", Overflow::Block),
                ("drop-oldest", Overflow::DropOldest),
                ("drop-newest", Overflow::DropNewest),
                ("reject", Overflow::Reject),
            ]),
            "What happens to a message from a client when the device is full. block: the client waits. drop-oldest: \
             the oldest waiting message is dropped to make room. drop-newest: the new message is dropped. reject: it \
             is answered with an error. Dropped messages are counted and stored as dead letters.",
        );
        v.field(
            "high_water_percent",
            &mut queues.high_water_percent,
            Range::new(2, 100),
            "The clients that fill a queue are slowed down once it is this full …",
        );
        v.field(
            "low_water_percent",
            &mut queues.low_water_percent,
            Range::new(1, 99),
            "… until it is no fuller than this. Both are percentages of the window: see target_delay.",
        );
        v.field(
            "target_delay",
            &mut queues.target_delay,
            Span::new(1, 60_000),
            "How long a new message may wait for a busy worker. Clients may fill a queue with as many messages as \
             the worker handles in this time: its window. A longer time bridges longer pauses; a shorter one gives \
             faster answers.",
        );
        v.field(
            "refuse_after",
            &mut queues.refuse_after,
            Span::new(100, 3_600_000),
            "A queue that stays above low_water_percent for this long refuses new asks, with the time after which to try \
             again, until it has drained. Tells keep waiting. With `overflow = \"block\"` only: under the other policies, \
             clients do not wait for a full queue.",
        );
        v.field(
            "batch_messages",
            &mut queues.batch_messages,
            Range::new(1, 65_536),
            "The most messages that a worker takes at a time. A batch of this size does not wait for batch_delay.",
        );
        v.field(
            "batch_delay",
            &mut queues.batch_delay,
            Span::new(0, 1_000),
            "How long a device's outgoing messages may wait, so that they leave in fewer and larger batches. 0ms: a \
             batch contains the messages that arrived while the previous batch was being sent.",
        );

        v.section("actors", "Settings for all actors.");
        v.field(
            "source",
            &mut self.actors.source,
            Optional(PathTo, "/etc/ringhold/actors.rs"),
            "A Rust file with actor types, which the node compiles when it starts: see docs/source-files.md. They replace \
             the sample types. `--actors` overrides it.",
        );
        v.field(
            "program",
            &mut self.actors.program,
            Choice(&[("on", true), ("off", false)]),
            "On: a node without a source file runs the one that its cluster keeps: see docs/program.md. Off: it runs only \
             the types of its binary, as with `--no-program`.",
        );
        v.field(
            "fast",
            &mut self.actors.fast,
            Names,
            "The actor types of grade `fast`, whose replies do not wait for a disk and can be undone by a crash. All other \
             types are `committed`: see docs/guarantees.md. The same on all nodes of a cluster.",
        );
        v.field(
            "committed",
            &mut self.actors.committed,
            Names,
            "The actor types that are `committed` even if their program registers them as `fast`. The same on all nodes \
             of a cluster.",
        );
        v.field(
            "threads_per_actor",
            &mut self.actors.threads_per_actor,
            Range::new(1, 1_024),
            "The most GPU threads that the registered actor types may use for one actor: a node whose types ask for \
             more does not start. A CPU device runs each handler on one thread.",
        );
        v.field(
            "shared",
            &mut self.actors.shared,
            Names,
            "The actor types whose actors are shared by all tenants. Each tenant has separate actors of all other \
             types: see docs/tenants.md. The same on all nodes of a cluster.",
        );

        v.field(
            "deadlines",
            &mut self.actors.deadlines,
            Spans { each: Span::new(100, 3_600_000), example: "bank.account" },
            "How long a worker may hold one message of an actor type, if that is not supervision.stalled_after: longer \
             for types that work for long, shorter for types that never do.",
        );

        let checkpoints = &mut self.checkpoints;
        v.section(
            "checkpoints",
            "Checkpoints restore a device's actors after a crash or a restart: see docs/recovery.md.",
        );
        v.field(
            "enabled",
            &mut checkpoints.enabled,
            Choice(&[("on", true), ("off", false)]),
            "Off: nothing is kept, and the state of a device's actors is lost with its process. The same on all \
             nodes of a cluster.",
        );
        v.field(
            "interval",
            &mut checkpoints.interval,
            Span::new(1, 3_600_000),
            "The time between checkpoints of an active device. If the node fails, a `fast` type loses its changes \
             since the last checkpoint.",
        );
        v.field(
            "committed_interval",
            &mut checkpoints.committed_interval,
            Span::new(1, 3_600_000),
            "The same while `committed` actors are active. A checkpoint that an answer waits for is made at once.",
        );
        v.field(
            "retained_bytes",
            &mut checkpoints.retained_bytes,
            Range::new(1 << 20, 1 << 40),
            "Messages that each device retains until a checkpoint covers them, in bytes of memory. From half of \
             this on a checkpoint is made early, and clients are slowed down until it is durable.",
        );
        v.field(
            "kept",
            &mut checkpoints.kept,
            Range::new(1, 1_000),
            "How many checkpoints of each device stay on disk, to go back to.",
        );
        v.field(
            "scrub_interval",
            &mut checkpoints.scrub_interval,
            Span::new(100, 30 * 86_400_000),
            "The pause between two scrubs, which verify the stored data and repair damage: see docs/scrubbing.md.",
        );
        v.field(
            "scrub_bytes_per_second",
            &mut checkpoints.scrub_bytes_per_second,
            Range::new(64 << 10, 1 << 40),
            "How fast a scrub reads from the disk at most.",
        );

        v.section("limits", "Limits on the node's resources.");
        v.field("sessions", &mut self.limits.sessions, Range::new(1, 1_024), "Clients connected at a time.");

        v.field(
            "memory_bytes",
            &mut self.limits.memory_bytes,
            Optional(Range::new(64 << 20, 1 << 50), "17179869184"),
            "The memory that the node and its device hosts may use, in bytes. From 80 % of it on, load is shed in the \
             order that docs/overload.md describes. Unset: the limit of the container or the unit that the node runs \
             in, if it has one.",
        );

        v.section("backup", "Scheduled backups of the whole cluster: see docs/backup.md.");
        v.field(
            "destination",
            &mut self.backup.destination,
            Optional(LocationRule, "s3://bucket/prefix"),
            "Where the backups are stored. S3 needs the usual AWS_* variables in the node's environment. Of the nodes \
             that have a destination, one makes each backup. Unset: this node makes none.",
        );
        v.field(
            "interval",
            &mut self.backup.interval,
            Span::new(1_000, 8_760 * 3_600_000),
            "The cluster makes one backup in each such interval, counted from the Unix epoch.",
        );
        v.field(
            "kept",
            &mut self.backup.kept,
            Range::new(1, 100_000),
            "How many scheduled backups are kept. Older ones are deleted after each good one.",
        );

        v.section("dead_letters", "Messages that were not handled, with the reason: see `ringhold deadletter`.");
        v.field(
            "kept",
            &mut self.dead_letters.kept,
            Range::new(0, 1_000_000),
            "How many of the newest are kept; all are counted. Durable letters are all kept: see `dead_letter_bytes`.",
        );

        v.section("health", "Monitoring from outside: see docs/health.md and docs/metrics.md.");
        v.field(
            "listen",
            &mut self.health.listen,
            Optional(Address, "127.0.0.1:7480"),
            "Where the node's health and metrics are served over HTTP (TCP), without authentication: /live, /ready, \
             /serving, /devices and /metrics. Unset: nowhere.",
        );

        v.section("telemetry", "Metrics and traces for OpenTelemetry: see docs/traces.md.");
        v.field(
            "otlp",
            &mut self.telemetry.otlp,
            Optional(Url, "http://127.0.0.1:4318"),
            "The collector that metrics and traces are sent to, by OTLP over HTTP. Unset: the one that OpenTelemetry's \
             standard environment variables name, if any. Those variables override this section.",
        );
        v.field(
            "traced_one_in",
            &mut self.telemetry.traced_one_in,
            Range::new(0, 1_000_000_000),
            "Starts a trace for one in this many untraced client messages. 0: none.",
        );

        let supervision = &mut self.supervision;
        v.section("supervision", "How the node supervises its devices.");
        v.field(
            "stalled_after",
            &mut supervision.stalled_after,
            Span::new(100, 3_600_000),
            "A worker that holds one message for this long is stalled: its device's process is killed and another is \
             started. actors.deadlines has other times for some actor types.",
        );
        v.field(
            "restart_backoff_min",
            &mut supervision.restart_backoff_min,
            Span::new(1, 3_600_000),
            "The pause before a device is restarted. It is up to half shorter, at random, so that devices that failed \
             together do not restart together, and doubles with each failure in a row …",
        );
        v.field("restart_backoff_max", &mut supervision.restart_backoff_max, Span::new(1, 3_600_000), "… up to this.");
        v.field(
            "breaker_failures",
            &mut supervision.breaker_failures,
            Range::new(1, 1_000),
            "A GPU whose device fails this many times …",
        );
        v.field(
            "breaker_window",
            &mut supervision.breaker_window,
            Span::new(1, 3_600_000),
            "… within this time is no longer used, and the device fails over to its fallback. A GPU that cannot be \
             trusted is dropped at once, and retried only on `ringhold devices retry`.",
        );
        v.field(
            "breaker_retry_min",
            &mut supervision.breaker_retry_min,
            Span::new(1, 86_400_000),
            "The pause before the GPU is retried, while the device runs on its fallback; it doubles with each failed \
             retry …",
        );
        v.field("breaker_retry_max", &mut supervision.breaker_retry_max, Span::new(1, 86_400_000), "… up to this.");

        let log = &mut self.log;
        v.section(
            "log",
            "Logs go to stderr. A log that is not read blocks nothing: lines are dropped, and the log says how many.",
        );
        v.field("level", &mut log.level, Choice(&Level::ALL), "Each level includes those before it.");
        v.field(
            "format",
            &mut log.format,
            Choice(&[("text", Format::Text), ("json", Format::Json)]),
            "Lines for people, or one JSON object a line.",
        );
    }
}
