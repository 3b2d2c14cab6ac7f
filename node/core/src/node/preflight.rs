//! Checks whether a node can start on this machine with a given configuration and actor types, beyond the rules for
//! individual fields. The checks have no side effects.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};

use ringhold_actor::registry::Registry;
use ringhold_actor::suggest;
use ringhold_kernels::emulated;
use ringhold_storage::folder::{self, DataFolder};
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{Files, Identity, Role};

use super::environment::kernel_cache;
use crate::config::rule::{Names, Rule, quoted};
use crate::config::{Checks, Config, CoreList, Cores, Device, DeviceKind, Error, Invalid, Overrides, Problem, Source};
use crate::device::{cuda, sharing, topology};

/// Loads a configuration like [`Config::load`], and checks whether a node with these actor types can start with it.
/// GPUs are left to [`check_gpus`], because their driver may be slow to answer.
pub fn load(file: Option<&Path>, overrides: &Overrides, registry: &Registry) -> Result<Config, Error> {
    let source = file.map(Source::open).transpose()?;
    load_checked(source, overrides, registry, check_without_gpus)
}

/// Like [`load`], for a node that does not know its actor types yet.
pub fn load_without_types(file: Option<&Path>, overrides: &Overrides) -> Result<Config, Error> {
    let check = |config: &Config| [check_of_machine(config), addresses(config)].concat();
    Config::check_all(file.map(Source::open).transpose()?, overrides, Checks::Also(&check))
}

/// Loads a configuration that `check` finds no problem in.
#[doc(hidden)]
pub fn load_checked(
    source: Option<Source>,
    overrides: &Overrides,
    registry: &Registry,
    check: fn(&Config, &Registry) -> Vec<Problem>,
) -> Result<Config, Error> {
    let all = |config: &Config| [check(config, registry), source_types(config, registry)].concat();
    Config::check_all(source, overrides, Checks::Also(&all))
}

/// Checks whether the configured GPUs can run their devices. `file` is the configuration file, for error messages.
pub fn check_gpus(config: &Config, file: Option<PathBuf>) -> Result<(), Error> {
    let problems = gpus(config);
    if problems.is_empty() { Ok(()) } else { Err(Error::Invalid(Invalid { file, problems })) }
}

pub fn check(config: &Config, registry: &Registry) -> Vec<Problem> {
    let mut problems = check_without_gpus(config, registry);
    problems.extend(gpus(config));
    problems
}

/// Like `check`, but skips the addresses, because a running node already uses them.
pub fn check_beside(config: &Config, registry: &Registry) -> Vec<Problem> {
    let mut problems = check_of_node(config, registry);
    problems.extend(gpus(config));
    problems
}

fn check_without_gpus(config: &Config, registry: &Registry) -> Vec<Problem> {
    let mut problems = check_of_node(config, registry);
    problems.extend(addresses(config));
    problems
}

fn check_of_node(config: &Config, registry: &Registry) -> Vec<Problem> {
    let mut problems = Vec::new();
    problems.extend(unknown_types(config, registry));
    problems.extend(threads(config, registry));
    problems.extend(check_of_machine(config));
    problems
}

fn check_of_machine(config: &Config) -> Vec<Problem> {
    let mut problems = Vec::new();
    problems.extend(data_dir(config));
    problems.extend(certificates(config));
    problems.extend(compiler(config));
    problems.extend(sharing_variable());
    problems.extend(cores(config, &topology::allowed()));
    problems
}

fn problem(field: &str, value: impl ToString, rule: impl Into<String>, fix: impl Into<String>) -> Problem {
    Problem { field: field.into(), line: None, value: value.to_string(), rule: rule.into(), fix: fix.into() }
}

/// Finds names of unknown actor types. A misspelt name would otherwise be silently ignored.
fn unknown_types(config: &Config, registry: &Registry) -> Vec<Problem> {
    let actors = &config.actors;
    let deadlines: Vec<String> = actors.deadlines.keys().cloned().collect();
    let fields =
        [("actors.committed", &actors.committed), ("actors.shared", &actors.shared), ("actors.deadlines", &deadlines)];
    fields.into_iter().filter_map(|(field, names)| unknown_names(field, names, registry)).collect()
}

fn unknown_names(field: &str, names: &Vec<String>, registry: &Registry) -> Option<Problem> {
    let known = || registry.types().iter().map(|actor| actor.schema.name.as_str());
    let unknown: Vec<&String> = names.iter().filter(|name| registry.by_name(name).is_none()).collect();
    let each = unknown.iter().map(|name| match suggest::nearest(name, known()) {
        Some(near) => format!("for {}, write {}", quoted(name), quoted(near)),
        None => format!("leave {} out; there are {}", quoted(name), suggest::list(known())),
    });
    let fix = each.collect::<Vec<_>>().join("; ");
    let value = Names.write(names).unwrap_or_default();
    let rule = if registry.source_types().is_empty() { "of this binary" } else { "of this node" };
    (!unknown.is_empty()).then(|| problem(field, value, format!("names of actor types {rule}"), fix))
}

/// Finds a source file that the registry lacks, and a type with two grades.
fn source_types(config: &Config, registry: &Registry) -> Vec<Problem> {
    let fast = &config.actors.fast;
    let twice = fast.iter().find(|name| config.actors.committed.contains(name)).map(|name| {
        let fix = format!("remove {} from one of the two", quoted(name));
        problem("actors.fast", Names.write(fast).unwrap_or_default(), "not in actors.committed", fix)
    });
    let unloaded = config.unused_source_file(registry);
    unloaded.into_iter().chain(unknown_names("actors.fast", fast, registry).or(twice)).collect()
}

fn threads(config: &Config, registry: &Registry) -> Option<Problem> {
    let most = config.actors.threads_per_actor;
    let widest = registry.types().iter().max_by_key(|actor| actor.schema.threads_per_actor)?;
    let (name, threads) = (&widest.schema.name, widest.schema.threads_per_actor);
    let rule = format!("at least {threads}: actor type `{name}` needs {threads} threads per actor");
    (threads > most).then(|| problem("actors.threads_per_actor", most, rule, format!("write {threads}")))
}

/// Finds addresses that this machine does not have, and ports that this user may not listen on. Whether a port is free
/// is only known at the start, since this node itself may be running.
fn addresses(config: &Config) -> Vec<Problem> {
    let udp = |address: SocketAddr| UdpSocket::bind(address).map(drop);
    let tcp = |address: SocketAddr| TcpListener::bind(address).map(drop);
    let listens = std::iter::once(("node.listen", config.node.listen, udp(probed(config.node.listen))));
    let health = config.health.listen.map(|listen| ("health.listen", listen, tcp(probed(listen))));
    let failed = |(field, listen, bound): (&str, SocketAddr, std::io::Result<()>)| {
        let fix = match bound.err()?.kind() {
            ErrorKind::AddrNotAvailable => "write 0.0.0.0 for all addresses that this machine has, or one of them",
            ErrorKind::PermissionDenied => "write a port from 1024 up: those below need a privilege",
            _ => return None,
        };
        Some(problem(field, quoted(&listen.to_string()), "an address at which this machine can listen", fix))
    };
    listens.chain(health).filter_map(failed).collect()
}

/// Returns the address to test with: any free port shows whether the machine has the address, but a privileged port is
/// tested itself.
fn probed(listen: SocketAddr) -> SocketAddr {
    const UNPRIVILEGED: u16 = 1_024;
    SocketAddr::new(listen.ip(), if listen.port() < UNPRIVILEGED { listen.port() } else { 0 })
}

/// Finds a data directory that belongs to another program or another release.
fn data_dir(config: &Config) -> Option<Problem> {
    let path = &config.node.data_dir;
    match DataFolder::check(path) {
        // The field rules check the permissions of the path.
        Ok(()) | Err(folder::Error::NoPermission { .. } | folder::Error::NotAFolder(_)) => None,
        Err(error) => {
            let value = quoted(&path.display().to_string());
            Some(problem(
                "node.data_dir",
                value,
                "a data directory of this release, an empty one or a new one",
                error.to_string(),
            ))
        }
    }
}

/// Finds certificates that are readable, but do not match each other or lack the node role.
fn certificates(config: &Config) -> Option<Problem> {
    let tls = &config.tls;
    let (ca, certificate, key) = (tls.ca_file.clone()?, tls.certificate_file.clone()?, tls.key_file.clone()?);
    let value = quoted(&certificate.display().to_string());
    let files = Files { ca, own: Some((certificate, key)) };
    let error = Identity::load(files, Role::Node, &RealNetwork).err()?;
    let rule = "a node's certificate, signed by ca_file's authority for the key in key_file";
    Some(problem("tls.certificate_file", value, rule, error.to_string()))
}

/// Finds devices that are pinned only to cores that the node cannot use.
fn cores(config: &Config, allowed: &str) -> Vec<Problem> {
    let allowed = CoreList::parse(allowed).unwrap_or_default();
    let missing = |(index, device): (usize, &Device)| {
        let Cores::These(wanted) = &device.cores else { return None };
        let value = quoted(&wanted.to_string());
        let rule = "cores of this machine that the node may use";
        let fix = format!("write \"auto\", or some of {allowed}");
        let is_missing = !allowed.is_empty() && wanted.and(&allowed).is_empty();
        is_missing.then(|| problem(&format!("devices[{index}].cores"), value, rule, fix))
    };
    config.devices.0.iter().enumerate().filter_map(missing).collect()
}

/// Finds an emulated device whose program still has to be compiled, although no compiler is available.
fn compiler(config: &Config) -> Option<Problem> {
    let index = config.devices.0.iter().position(|device| device.kind == DeviceKind::Emulated)?;
    if kernel_cache().unwrap_or_else(|| config.node.data_dir.join("kernels")).exists() {
        return None;
    }
    let error = emulated::find_compiler().err()?;
    let (field, value) = (format!("devices[{index}].kind"), quoted(DeviceKind::Emulated.word()));
    Some(problem(&field, value, "a kind of device that this machine can run", error.to_string()))
}

fn sharing_variable() -> Option<Problem> {
    let value = quoted(&sharing::is_requested().err()?);
    Some(problem(
        sharing::VARIABLE,
        value,
        "1 or 0",
        "set this environment variable to 1 to share the GPUs, or unset it",
    ))
}

/// Finds GPUs that are configured by number and cannot run a device. At the first start there is no checkpoint that
/// would allow a fallback.
fn gpus(config: &Config) -> Vec<Problem> {
    let devices = &config.devices;
    let is_first = !config.checkpoints.enabled || !config.node.data_dir.join("checkpoints").exists();
    if !is_first || !devices.0.iter().any(|device| device.kind == DeviceKind::Cuda) {
        return Vec::new();
    }
    let planned = cuda::plan(devices);
    let unusable = |(index, device): (usize, &Device)| {
        let is_it = |planned: &&crate::device::host::Planned| {
            planned.device.kind == DeviceKind::Cuda && planned.device.gpu == device.gpu
        };
        let why = planned.iter().find(is_it)?.unusable.as_ref()?;
        let fix = format!("see `ringhold devices`: {why}");
        Some(problem(&format!("devices[{index}].gpu"), device.gpu, "a GPU of this machine that can run a device", fix))
    };
    devices.0.iter().enumerate().filter(|(_, device)| device.kind == DeviceKind::Cuda).filter_map(unusable).collect()
}
