//! Matches every exhaustive enum and builds every struct with only public fields, as a program for any release up to b5156826
//! may.
//! The test is that this file compiles.
//!
//! **Do not change an entry: a compile error here means that users' programs break.** Report a new failure through
//! `Code`, and put a new option in a new type with private fields. Add the new types of each release.
//!
//! The lists contain the types in the documentation of `ringhold`, and the types of the crates below it that
//! programs inspect. `_` stands for a type that is not frozen.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ringhold::client::admin;
use ringhold::shipped::flights::{aircraft, airport, carrier};
use ringhold::shipped::{account, counter, rod};
use ringhold::{ActorId, Key, KeyType, backup, client, config, logs, node, rt};
use ringhold_kernels::schema::Schema;
use ringhold_wire::{transport, wire};

/// Takes each struct apart, and builds it again from fields of these types.
macro_rules! structs {
    ($($name:ty { $($field:tt: $type:ty),* $(,)? })*) => {$(
        const _: fn($name) -> $name = |_value| {
            type Frozen = $name;
            Frozen { $($field: std::convert::identity::<$type>(_value.$field)),* }
        };
    )*};
}

/// Matches each enum without a wildcard, and checks the types of the fields.
macro_rules! enums {
    ($($name:ty { $($variant:ident $({ $($field:tt: $type:ty),* $(,)? })?),* $(,)? })*) => {$(
        const _: () = {
            type Frozen = $name;
            let _ = |value: Frozen| match value {
                $(Frozen::$variant { $($($field: _),*)? } => {})*
            };
            $(let _ = || Some(Frozen::$variant { $($($field: None::<$type>?),*)? });)*
        };
    )*};
}

structs! {
    ActorId { key: Key, type_id: _ }
    Key { 0: u64 }
    backup::Contents {
        format: u32, cluster: backup::OfCluster, release: String, at: String, at_us: u64, hlc: u64, held_us: u64,
        state: backup::StateFile, types: Vec<backup::OfType>, devices: Vec<backup::OfDevice>,
    }
    backup::OfCluster { name: String, id: String }
    backup::OfDevice {
        number: u16, name: String, kind: String, node: u32, epoch: Option<u64>, cut_at_us: Option<u64>,
        shards: Vec<[u32; 2]>, file: String, bytes: u64, crc32: String,
    }
    backup::OfType { name: String, layout_hash: String }
    backup::StateFile { file: String, bytes: u64, crc32: String }
    client::ActorRow<account::Actor> { key: Key, handled: u64, faults: u32, state: Box<account::State> }
    client::BatchError { sent: usize, error: client::Error }
    client::EditError { done: client::Edited, cause: client::TableError }
    client::Edited { created: u64, replaced: u64, kept: u64, deleted: u64 }
    client::Failed { reason: Option<u8>, text: String }
    client::ImportOptions { tenant: Option<String>, existing: client::Existing, source: String, limit: Duration }
    client::Lacking { device: String, node: String, shards: Vec<Range<u32>>, why: String }
    client::Options {
        addresses: Vec<String>, identity: _, network: Arc<_>, types: Vec<_>, cluster: Option<String>, name: String,
        ask_deadline: Duration, connect_deadline: Duration, stuck_after: Duration, reconnect_limit: Option<Duration>,
        admin: bool, retained_bytes: usize,
    }
    client::Row<'static> { key: Key, handled: u64, faults: u32, state: &[u8] }
    client::Settled { settled: bool, queued: u64, waited_ms: u64 }
    client::Stats { messages: u64, answers: u64, late_answers: u64, reconnects: u64, unconfirmed: u64 }
    admin::ActorState {
        type_id: _, key: _, device: String, worker: u32, handled: u64, faults: u32, layout_hash: u64, state: Vec<u8>,
    }
    admin::ActorType { type_id: _, layout_hash: u64, schema: Schema, actors: u64, handled: u64, faults: u64 }
    admin::Balance { shares: Vec<_>, balancing: Option<_> }
    admin::Busy { type_id: Option<_>, limit: u32, all_nodes: bool }
    admin::BusyOfTenants { actors: Vec<(_, Option<String>)>, silent: Vec<_> }
    admin::ClusterStatus {
        name: String, id: String, asked: u32, leader: Option<u32>, term: u64, agreed: bool, why_not: String,
        last_log: u64, applied: u64, snapshot: u64, shards: u32, nodes: Vec<admin::Node>, devices: Vec<admin::Device>,
        types: Vec<_>, settings: Vec<admin::Setting>,
    }
    admin::DeadLetter {
        number: u64, at_us: u64, device: String, history: Vec<_>, hlc: _, reason: u8, to_type: _, to_key: _,
        from_type: _, from_key: _, payload: Vec<u8>,
    }
    admin::DeadLetters { matching: u64, newest: Option<u64>, letters: Vec<admin::DeadLetter> }
    admin::Device {
        number: u16, node: u32, name: String, kind: String, workers: u32, memory_bytes: Option<u64>, place: _,
        shards: u32, term: u64, replicas: Vec<u32>, in_sync: Vec<u32>,
    }
    admin::DeviceStatus {
        name: String, kind: _, backend: String, backends: Vec<_>, state: _, detail: String, pid: Option<u32>,
        restarts: u32, uptime_ms: u64, at_us: u64, heartbeat_age_ms: u64, workers: Vec<_>, actors: u64,
        actors_created: u64, memory_bytes: u64, handled: u64, handled_per_s: u64, faults: u64, replies: u64, sent: u64,
        timers: u64, inbox_used: u64, inbox_slots: u64, spilled_now: u64, spilled: u64, dead_letters: u64,
        unhandled: Vec<(u8, u64)>, clock: Option<_>, checkpoints: Option<_>, shards: u32,
    }
    admin::Disks { scrubs: BTreeMap<u32, _>, warnings: Vec<String>, waiting: Vec<String> }
    admin::Drained { node: u32, draining: bool, shards: u32, left: admin::Resilience }
    admin::Grant { tenant: String, role: admin::Permission }
    admin::Health { live: _, ready: _, devices: Vec<_> }
    admin::IssuedCertificate {
        serial: String, name: String, is_token: bool, grant: Option<admin::Grant>, issued: String, by: String,
        expires_s: Option<u64>,
    }
    admin::JoinToken { text: String, expires_s: u64 }
    admin::Latencies { asks: Vec<u64>, waits: Vec<(String, Vec<u64>)>, windows: Vec<(String, u64)> }
    admin::LetterFilter { numbers: Option<Vec<u64>>, newest: Option<u64>, to_type: Option<_>, reason: Option<u8> }
    admin::ListedLetter { node: u32, number: u64, letter: admin::DeadLetter }
    admin::Migrated { shards: u32, bytes: u64, stood_us: u64, took_us: u64 }
    admin::Move { shards: Vec<Range<u32>>, from: u16, to: u16, why: _, near: _ }
    admin::MoveError { cause: client::Error, failed: Box<admin::Move>, migrated: Vec<admin::Migrated> }
    admin::NamedActor { type_id: _, key: _, typed: String, tenant: Option<String> }
    admin::Node {
        number: u32, id: String, name: String, address: String, zone: String, release: String, role: admin::Role,
        draining: bool, heard_ms: Option<u64>, devices: u32, shards: u32,
    }
    admin::NodePlan { node: u32, plan: Result<_, String> }
    admin::NodeStatus { node: u32, name: String, status: Result<Box<admin::Status>, String> }
    admin::Owned { device: Option<u16>, shards: Vec<Range<u32>>, term: u64 }
    admin::Owners { version: u64, nodes: Vec<(u32, String)>, shards: Vec<(u32, u32)> }
    admin::Quota { actors: Option<u64>, memory_bytes: Option<u64>, messages_per_s: Option<u64> }
    admin::Rebalanced {
        migrated: Vec<admin::Migrated>, obstacles: Vec<_>, unplanned: Vec<admin::NodePlan>, replanned: u32,
    }
    admin::Resilience { voters: usize, voters_up: usize, may_fail: usize, single_copies: Vec<u16>, commits_wait: bool }
    admin::Revoked { serial: String, expires_s: u64 }
    admin::Setting { name: String, value: String, about: String, rule: String }
    admin::SilentNode { node: u32, why: String }
    admin::Status {
        node: _, state: _, address: String, pid: u32, at_us: u64, uptime_ms: u64, slot_bytes: u32,
        payload_bytes_max: u32, actor_types: u32, devices: Vec<admin::DeviceStatus>, sessions: Vec<_>,
        dead_letters_kept: u64, dead_letters: u64, dead_letters_lost: u64, dead_letters_failed: Option<String>,
        transport: Vec<_>, shedding: _, peers: Vec<_>,
    }
    admin::StoppedActor { device: String, not_run: u64 }
    admin::Tenancy { own: String, others: Vec<String>, shared: Vec<_> }
    admin::Tenant { name: String, quota: admin::Quota, uses: _ }
    admin::Tenants { tenants: Vec<admin::Tenant>, silent: Vec<u32> }
    config::Actors {
        threads_per_actor: u32, committed: Vec<String>, shared: Vec<String>, deadlines: BTreeMap<String, Duration>,
    }
    config::Backup { destination: Option<config::Location>, interval: Duration, kept: u32 }
    config::Checkpoints {
        enabled: bool, interval: Duration, committed_interval: Duration, retained_bytes: u64, kept: u32,
        scrub_interval: Duration, scrub_bytes_per_second: u64,
    }
    config::Config {
        node: config::Node, tls: config::Tls, devices: config::Devices, queues: config::Queues, actors: config::Actors,
        limits: config::Limits, checkpoints: config::Checkpoints, backup: config::Backup,
        dead_letters: config::DeadLetters, health: config::Health, telemetry: config::Telemetry,
        supervision: config::Supervision, log: logs::Log,
    }
    config::DeadLetters { kept: u64 }
    config::Device {
        kind: config::DeviceKind, name: Option<String>, workers: Option<u32>, gpu: u32, memory_bytes: Option<u64>,
        cores: config::Cores, host: config::Host, fallback: config::Fallback,
    }
    config::Devices { 0: Vec<config::Device> }
    config::Health { listen: Option<SocketAddr> }
    config::Invalid { file: Option<PathBuf>, problems: Vec<config::Problem> }
    config::Limits { sessions: u32, memory_bytes: Option<u64> }
    config::Node {
        name: Option<String>, cluster: String, data_dir: PathBuf, listen: SocketAddr, advertise: Option<String>,
        zone: Option<String>, join: Vec<String>, lease: Duration, drain_timeout: Duration,
    }
    config::Overrides { data_dir: Option<PathBuf>, listen: Option<SocketAddr>, join: Vec<String> }
    config::Problem { field: String, line: Option<usize>, value: String, rule: String, fix: String }
    config::Queues {
        ingress_slots: u32, egress_slots: u32, inbox_slots: u32, slot_bytes: u32, overflow: config::Overflow,
        high_water_percent: u32, low_water_percent: u32, target_delay: Duration, refuse_after: Duration,
        batch_messages: u32, batch_delay: Duration,
    }
    config::S3Url { bucket: String, key: String }
    config::Supervision {
        stalled_after: Duration, restart_backoff_min: Duration, restart_backoff_max: Duration, breaker_failures: u32,
        breaker_window: Duration, breaker_retry_min: Duration, breaker_retry_max: Duration,
    }
    config::Telemetry { otlp: Option<String>, traced_one_in: u32 }
    config::Tls { ca_file: Option<PathBuf>, certificate_file: Option<PathBuf>, key_file: Option<PathBuf> }
    logs::Log { level: logs::Level, format: logs::Format }
    node::Drained { complete: bool, unanswered: u64, took: Duration }
    node::Environment { network: Arc<_>, devices: Arc<_>, storage: node::Storage }
    node::Storage {
        node_id: String, identity: _, dead_letters: Arc<_>, checkpoints: Option<_>, jobs: Arc<_>, control: Arc<_>,
        folder: Option<_>,
    }
    node::adopt::DeviceAdopter { router: Weak<_>, cluster: Arc<_>, maker: Arc<_>, tasks: Weak<_> }
    rt::Fault { kind: rt::FaultKind, line: u32 }
    Schema { name: String, about: String, threads_per_actor: u32, state: _, message: _, reply: _ }
    account::Actor {}
    account::State { balance: i64, operations: u32 }
    counter::Actor {}
    counter::State { count: u64 }
    aircraft::Actor {}
    aircraft::State {
        flown: u32, diverted: u32, cancelled: u32, knock_ons: u32, knock_on_minutes: u32, worst_knock_on: u32,
        worst_sequence: u32, last_airport: u32, last_delay: i32, ready: u32, leg: u32, skipped: u32, repeated: u32,
        order: u64,
    }
    airport::Actor {}
    airport::State {
        departures: u32, cancelled: u32, departures_late: u32, arrivals: u32, missed: u32, arrivals_late: u32,
        knock_ons_suffered: u32, knock_ons_caused: u32, knock_on_minutes_suffered: i64, knock_on_minutes_caused: i64,
        departure_delay_minutes: i64, arrival_delay_minutes: i64, worst_delay: i32, received: u64, received_sum: u64,
        received_xor: u64,
    }
    carrier::Actor {}
    carrier::State {
        flights: u32, cancelled: u32, diverted: u32, departures_late: u32, arrivals_late: u32, knock_ons: u32,
        knock_on_minutes: i64, departure_delay_minutes: i64, arrival_delay_minutes: i64, received: u64,
        received_sum: u64, received_xor: u64,
    }
    rod::Actor {}
    rod::State { cells: [i32; 1024], next: [i32; 1024], steps: u64 }
}

enums! {
    KeyType { Untyped, U64, Text { 0: u8 }, Uuid }
    client::AskError {
        NotHandled { actor: String, reason: client::Reason, text: String },
        Deadline { actor: String, waited: Duration }, ConnectionLost { actor: String },
        Reply { actor: String, bytes: usize }, NotSent { 0: client::Error },
    }
    client::Change {
        Rows { 0: client::Rows }, Deleted { 0: Vec<Key> }, Unmatched { 0: Vec<Key> }, Reset { 0: client::Shards },
        Progress, Behind { 0: client::Lacking },
    }
    client::DataType {
        Bool, U8, U16, U32, U64, I8, I16, I32, I64, F32, F64, Text, FixedSizeList { 0: u32 }, List, Struct,
    }
    client::Error {
        NoAddress, Resolve { address: String, detail: String }, Setup { 0: String },
        Unreachable { address: String, detail: String }, NoneAnswers { tried: Vec<(String, String)> },
        CertificateRequired { address: String },
        CertificateRefused { address: String, certificate: PathBuf, why: &str },
        ForeignNode { address: String, ca: PathBuf, why: String }, NotRinghold { address: String },
        Refused { address: String, refused: wire::Refused },
        ConnectionLost { address: String, doing: &str, lost: transport::Lost, unconfirmed: u64 },
        Stuck { address: String, waited: Duration, why: String }, Closed, NotRegistered { name: &str },
        UnknownType { name: String, known: Vec<String> }, TooLarge { len: usize, max: usize },
        Failed { 0: client::Failed }, Timeout { doing: &str, waited: Duration },
        Protocol { address: String, detail: String },
    }
    client::Existing { Keep, Replace }
    client::Reason {
        UnknownType, Malformed, TooLarge, FaultDivisionByZero, FaultIndexOutOfBounds, FaultClampBounds, NoReply,
        Rejected, DroppedOldest, DroppedNewest, StateLost, Stopping, NoActor, NoDevice, WrongType, OutOfMemory,
        DeadlineExceeded, ConnectionLost, Poison, Overloaded, Unreachable, Stopped, OverQuota, KeyCollision,
    }
    client::Retry { Safe, Unsafe, Useless }
    client::Start { Now, Whole, After { 0: client::Cursor } }
    client::TableError {
        Client { 0: client::Error }, Query { 0: _ }, Incomplete { 0: Vec<client::Lacking> }, Cursor { 0: String },
    }
    client::Untyped {}
    admin::Permission { Observe, Use, Operate }
    admin::Role { Joining, Learner, Voter, Leader }
    admin::backup::Error {
        Client { 0: client::Error }, NotEmpty { 0: PathBuf }, Io { action: &str, path: PathBuf, source: io::Error },
    }
    config::Cores { Auto, Any, These { 0: config::CoreList } }
    config::DeviceKind { Auto, Cpu, Cuda, Emulated }
    config::Error {
        Unreadable { path: PathBuf, source: io::Error }, NotText { path: PathBuf, line: usize },
        Invalid { 0: config::Invalid },
    }
    config::Fallback { Auto, Cpu, None }
    config::Host { Process, InProcess }
    config::Location { Local { 0: PathBuf }, S3 { 0: config::S3Url } }
    config::Overflow { Block, DropOldest, DropNewest, Reject }
    logs::Format { Text, Json }
    logs::Level { Error, Warn, Info, Debug, Trace }
    node::Error {
        Folder { 0: _ }, DeadLetters { 0: _ }, Checkpoints { 0: _ }, Blocks { 0: _ }, Control { 0: _ },
        Cluster { 0: _ }, LeftOut { 0: String }, NoSuchType { unknown: Vec<String>, known: String }, NoCertificates,
        Tls { 0: _ }, Transport { 0: _ }, Device { 0: _ }, NoActorTypes, TooLarge { 0: _ },
        TooManyThreads { 0: String, 1: u32, 2: u32 }, NotUp { 0: u64 }, Dismissed { 0: _ }, TableFull { 0: _ },
        GivenUp { 0: String, 1: String }, Health { listen: SocketAddr, source: io::Error }, Clock { 0: _ },
        Failed { 0: String },
    }
    node::Unfit {
        Disk { device: String, since: Duration }, Interrupted { why: String, since: Duration },
        Certificate { 0: String }, SlowDisk { since: Duration },
    }
    rt::FaultKind { DivisionByZero, IndexOutOfBounds, ClampBounds, KeyCollision }
    account::Message { Deposit { cents: i64 }, Withdraw { cents: i64 }, Read }
    account::Reply { Balance { cents: i64 }, Refused { short_by: i64 } }
    counter::Message { Add { amount: u64 }, Read, Stop }
    counter::Reply { Count { count: u64 } }
    aircraft::Message {
        Flown {
            sequence: u32, leg: u32, scheduled: u32, origin: u32, destination: u32, carrier: u16, block: u16,
            departure_delay: i16, arrival_delay: i16,
        },
        Diverted {
            sequence: u32, leg: u32, scheduled: u32, origin: u32, destination: u32, carrier: u16, departure_delay: i16,
        },
        Cancelled { sequence: u32, leg: u32, origin: u32, destination: u32, carrier: u16 },
    }
    aircraft::Reply { Nothing }
    airport::Message {
        Departure { sequence: u32, delay: i16, knock_on: i16 }, Cancelled { sequence: u32 },
        Arrival { sequence: u32, delay: i16 }, Missed { sequence: u32 }, KnockOn { sequence: u32, minutes: i16 },
    }
    airport::Reply { Nothing }
    carrier::Message {
        Flown { sequence: u32, departure_delay: i16, arrival_delay: i16, knock_on: i16 },
        Diverted { sequence: u32, departure_delay: i16, knock_on: i16 }, Cancelled { sequence: u32 },
    }
    carrier::Reply { Nothing }
    rod::Message { Warm { cell: u32, millidegrees: i32 }, Flow { steps: u32 }, Read }
    rod::Reply { Rod { steps: u64, coldest: i32, warmest: i32, warmer: u32, total: i64 } }
    transport::Lost {
        CertificateRequired, CertificateRefused { 0: &str }, CertificateOutOfTime,
        PeerCertificateOutOfTime { 0: String }, PeerCertificate { 0: String }, Protocol, TimedOut, Reset,
        Closed { close: Option<_>, code: u64, reason: String }, Here, Other { 0: String },
    }
    wire::Refused {
        Version { client_min: u16, client_max: u16, node_min: u16, node_max: u16 }, Layout { 0: Vec<_> },
        Cluster { wanted: String, actual: String }, TooManySessions { sessions_max: u32 }, Overloaded { 0: String },
        Stopping, Hello { 0: String }, Starting { 0: String }, OtherNode { wanted: u32, actual: u32 },
        NumberTaken { 0: u32 }, Token, Certificate { 0: String }, ReplacedCluster { cluster: String, by: String },
    }
    wire::Request {
        Status, Devices, Health, ActorTypes, Inspect { type_id: _, key: _ }, Settle { timeout_ms: u64 },
        DeadLetters { filter: admin::LetterFilter, limit: u32 }, Retry { device: String },
        RetryDeadLetters { filter: admin::LetterFilter, timeout_ms: u64 },
        DropDeadLetters { filter: admin::LetterFilter }, Drain { timeout_ms: u64 }, Owners, Cluster { 0: _ },
        LeaveBackend { device: String }, DeadLettersOf { node: u32, request: _ }, Busy { 0: admin::Busy },
        StopActor { type_id: _, key: _, frees: bool }, Latencies, LogLevel { level: String }, TenantUse,
        OfActor { actor: admin::NamedActor, request: _ }, BusyOfTenants { 0: admin::Busy }, Tenancy, Table { 0: _ },
        Edit { 0: _ }, Recent { 0: _ }, Audit { issued_only: bool, limit: u32 },
    }
    wire::Response {
        Status { 0: Box<admin::Status> }, Devices { 0: Vec<admin::DeviceStatus> }, Health { 0: admin::Health },
        ActorTypes { 0: Vec<admin::ActorType> }, Inspected { 0: admin::ActorState }, Settled { 0: client::Settled },
        Retrying { 0: Vec<String> }, DeadLetters { 0: admin::DeadLetters }, DeadLettersDone { 0: _ }, Draining,
        Failed { 0: client::Failed }, Owners { 0: admin::Owners }, Cluster { 0: _ }, LeavingBackend { 0: String },
        Busy { 0: _ }, StoppedActor { 0: admin::StoppedActor }, Latencies { 0: admin::Latencies },
        LogLevel { 0: String }, TenantUse { 0: Vec<(u8, _)> }, BusyOfTenants { 0: admin::BusyOfTenants },
        Tenancy { 0: admin::Tenancy }, Table { 0: _ }, Edit { 0: _ }, Recent { 0: _ }, Audit { 0: Vec<String> },
    }
}

// The types that b5156826 added are extensible. Their fields and signatures must stay.
const _: fn(client::ProducerInfo) -> (String, u64, u64) = |info| (info.name, info.position, info.active_us);
const _: fn(&client::StepError) -> (client::Code, u64, Option<Key>) =
    |error| (error.code(), error.ticks_done(), error.key());
const _: () = {
    async fn _broadcasts(client: &client::Client) -> (Result<(), client::Error>, Result<(), client::StepError>) {
        let message = counter::Message::Read;
        (client.tell_every(message).await, client.step_every(message, 1u64, Duration::ZERO).await)
    }

    async fn _idempotency_keys(client: &client::Client) -> Result<counter::Reply, client::AskError> {
        let sender: client::Idempotent = client.idempotent("key").within(Duration::ZERO);
        sender.tell(1u64, counter::Message::Read).await?;
        sender.ask(1u64, counter::Message::Read).await
    }

    async fn _producers(client: &client::Client) -> Result<Vec<client::ProducerInfo>, client::Error> {
        let mut producer: client::Producer = client.producer("name").await?;
        let offset: u64 = producer.position().max(producer.next_offset());
        producer.tell_at(offset, 1u64, counter::Message::Read).await?;
        producer.tell(1u64, counter::Message::Read).await?;
        producer.flush().await?;
        producer.close().await?;
        client.delete_producer("name").await?;
        client.producers().await
    }

    async fn _batches(
        producer: &mut client::Producer,
        batch: &impl client::Messages,
    ) -> Result<(), client::BatchError> {
        producer.tell_many(batch).await?;
        producer.tell_many_at(&[0u64], batch).await
    }
};

// Programs for the release before 0.2.0 may call this method. The node does not.
const _: fn(&ringhold::membership::ReplicaStore, &str) -> bool = ringhold::membership::ReplicaStore::has;
