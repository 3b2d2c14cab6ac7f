//! The machines of a test and the network between them. Each machine is a network namespace, and the switch is a thread
//! of this process.
//!
//! The switch reads a machine's packets from its TUN device, and writes them to the destination's device immediately,
//! late or never. So the kernel only needs to support TUN; few kernels have the module that delays packets.
//!
//! All of these resources are anonymous. A namespace exists while a process has it open or runs in it, and a device
//! exists while it is open. However a test ends, it leaves nothing behind.

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use rustix::ioctl::{Updater, ioctl, opcode};
use rustix::process::{Signal, set_parent_process_death_signal};
use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space, unshare_unsafe};

/// A network namespace, with its own interfaces, addresses and routes.
#[derive(Clone)]
pub struct Namespace(Arc<OwnedFd>);

impl Namespace {
    fn new() -> io::Result<Namespace> {
        let thread = std::thread::spawn(|| {
            // SAFETY: only this thread's network namespace changes. The thread has nothing open in it, and then exits.
            unsafe { unshare_unsafe(UnshareFlags::NEWNET) }?;
            Ok(Namespace(Arc::new(File::open("/proc/thread-self/ns/net")?.into())))
        });
        thread.join().expect("it does not panic")
    }

    /// Moves the calling thread into this namespace, so that sockets it opens from now on belong to the namespace.
    pub fn enter(&self) -> io::Result<()> {
        Ok(move_into_link_name_space(self.0.as_fd(), Some(LinkNameSpaceType::Network))?)
    }

    /// Returns a command that runs in this namespace, and is killed when the thread that started it exits.
    pub fn command(&self, program: &str) -> Command {
        let (mut command, namespace) = (Command::new(program), self.clone());
        // SAFETY: between fork and exec, the closure makes two system calls and does not allocate.
        unsafe {
            command.pre_exec(move || {
                set_parent_process_death_signal(Some(Signal::KILL))?;
                namespace.enter()
            })
        };
        command
    }

    /// Runs a command whose arguments are separated by spaces, and returns its output.
    fn run(&self, words: &str) -> io::Result<String> {
        let mut split = words.split(' ');
        let output = self.command(split.next().expect("there is a program")).args(split).output();
        let output = output.map_err(|e| io::Error::new(e.kind(), format!("`{words}`: {e}")))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let said = String::from_utf8_lossy(&output.stderr);
        let kind = if said.contains("kind is unknown") { ErrorKind::Unsupported } else { ErrorKind::Other };
        Err(io::Error::new(kind, format!("`{words}`: {}", said.trim())))
    }

    /// Creates the interface `eth0`, and returns the file through which its packets are read and written.
    fn interface(&self) -> io::Result<File> {
        /// The argument of `TUNSETIFF`: the kernel's `ifreq`.
        #[repr(C)]
        struct Request {
            name: [u8; 16],
            flags: u16,
            rest: [u8; 22],
        }
        const TUNSETIFF: rustix::ioctl::Opcode = opcode::write::<i32>(b'T', 202);
        /// `IFF_TUN | IFF_NO_PI`: IP packets without a prefix.
        const FLAGS: u16 = 0x1001;
        let namespace = self.clone();
        // A device belongs to the namespace in which it was opened.
        let thread = std::thread::spawn(move || {
            namespace.enter()?;
            let open = File::options().read(true).write(true).open("/dev/net/tun");
            let device = open.map_err(|e| io::Error::new(ErrorKind::Unsupported, format!("/dev/net/tun: {e}")))?;
            let mut request = Request { name: *b"eth0\0\0\0\0\0\0\0\0\0\0\0\0", flags: FLAGS, rest: [0; 22] };
            // SAFETY: `Request` is the argument type of this ioctl, which writes the interface name into it.
            unsafe { ioctl(&device, Updater::<TUNSETIFF, Request>::new(&mut request)) }?;
            Ok(device)
        });
        thread.join().expect("it does not panic")
    }
}

/// Numbered machines that are connected to one switch.
pub struct Lan {
    pub machines: Vec<Namespace>,
    wires: Arc<Mutex<Vec<Wire>>>,
}

/// The faults that apply to a machine's outgoing packets.
#[derive(Clone, Debug, Default)]
pub struct Wire {
    /// The machines that receive no packets from this one.
    cut: HashSet<usize>,
    loses_some: bool,
    is_long: bool,
    /// The numbers of packets that were lost although the link is up, and of packets that were delayed.
    pub lost: u64,
    pub late: u64,
}

/// A lossy link drops one in this many packets.
const LOST_ONE_IN: u64 = 10;
/// The minimum delay on a slow link, and the maximum jitter added to it. The jitter reorders packets.
const DELAY: Duration = Duration::from_millis(15);
const DELAY_MORE_US: u64 = 10_000;
const THIN: &str = "tbf rate 4mbit burst 6000 latency 200ms";

impl Lan {
    pub fn new(machines: usize) -> io::Result<Lan> {
        let (mut lan, mut devices) = (Lan { machines: Vec::new(), wires: Arc::default() }, Vec::new());
        for machine in 0..machines {
            let namespace = Namespace::new()?;
            devices.push(namespace.interface()?);
            namespace.run("ip link set lo up")?;
            namespace.run(&format!("ip address add {}/24 dev eth0", ip(machine)))?;
            namespace.run("ip link set eth0 up")?;
            lan.machines.push(namespace);
        }
        // Check that traffic shaping is available before a test depends on it.
        lan.shape(0, THIN)?;
        lan.shape(0, "pfifo")?;
        lan.wires.lock().resize_with(machines, Wire::default);
        let wires = lan.wires.clone();
        std::thread::spawn(move || carry(&devices, &wires));
        Ok(lan)
    }

    pub fn address(&self, machine: usize) -> SocketAddr {
        (ip(machine), 7420).into()
    }

    /// Drops all packets from one machine to another from now on. The opposite direction is unaffected.
    pub fn cut(&self, from: usize, to: usize) {
        self.wires.lock()[from].cut.insert(to);
    }

    pub fn mend(&self, from: usize, to: usize) {
        self.wires.lock()[from].cut.remove(&to);
    }

    /// Drops some of a machine's outgoing packets.
    pub fn lose_some(&self, machine: usize) {
        self.wires.lock()[machine].loses_some = true;
    }

    /// Limits the bandwidth of a machine's outgoing packets, and delays them.
    pub fn slow_down(&self, machine: usize) {
        self.shape(machine, THIN).expect("it was done before");
        self.wires.lock()[machine].is_long = true;
    }

    pub fn as_ever(&self, machine: usize) {
        self.shape(machine, "pfifo").expect("it was done before");
        self.wires.lock()[machine] = Wire::default();
    }

    fn shape(&self, machine: usize, how: &str) -> io::Result<()> {
        self.machines[machine].run(&format!("tc qdisc replace dev eth0 root {how}")).map(|_| ())
    }

    pub fn wire(&self, machine: usize) -> Wire {
        self.wires.lock()[machine].clone()
    }

    /// Returns the number of bytes that have passed through a machine's traffic shaper.
    pub fn shaped(&self, machine: usize) -> u64 {
        let told = self.machines[machine].run("tc -s qdisc show dev eth0 root").expect("it was done before");
        let number = told.split_once("Sent ").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
        number.unwrap_or_else(|| panic!("no number of them in {told}"))
    }
}

impl Wire {
    /// Returns the delay of a packet to a machine, or `None` if the packet is dropped.
    fn send(&mut self, to: usize, chance: u64) -> Option<Duration> {
        if self.cut.contains(&to) {
            return None;
        }
        if self.loses_some && chance.is_multiple_of(LOST_ONE_IN) {
            self.lost += 1;
            return None;
        }
        if !self.is_long {
            return Some(Duration::ZERO);
        }
        self.late += 1;
        Some(DELAY + Duration::from_micros(chance / LOST_ONE_IN % DELAY_MORE_US))
    }
}

/// The switch, which runs until the process exits.
fn carry(devices: &[File], wires: &Mutex<Vec<Wire>>) {
    // Ordered by due time, then by arrival.
    let mut under_way: BTreeMap<(Instant, u64), (usize, Vec<u8>)> = BTreeMap::new();
    let (chance, mut number, mut packet) = (RandomState::new(), 0, [0; 1 << 16]);
    loop {
        while let Some(next) = under_way.first_entry()
            && next.key().0 <= Instant::now()
        {
            let (to, packet) = next.remove();
            (&devices[to]).write_all(&packet).expect("its interface is up");
        }
        let wait = under_way.first_key_value().map(|((due, _), _)| due.saturating_duration_since(Instant::now()));
        let wait = wait.map(|wait| wait.try_into().expect("it is short"));
        let mut looked: Vec<PollFd> = devices.iter().map(|device| PollFd::new(device, PollFlags::IN)).collect();
        retry_on_intr(|| poll(&mut looked, wait.as_ref())).expect("the devices are open");
        let ready = (0..).zip(&looked).filter(|(_, device)| device.revents().contains(PollFlags::IN));
        for (from, _) in ready {
            let length = (&devices[from]).read(&mut packet).expect("there is a packet");
            // The IPv4 destination address identifies the machine. Other packets are dropped.
            let to = usize::from(packet[19]).wrapping_sub(1);
            if packet[0] >> 4 != 4 || to >= devices.len() {
                continue;
            }
            number += 1;
            if let Some(late) = wires.lock()[from].send(to, chance.hash_one(number)) {
                under_way.insert((Instant::now() + late, number), (to, packet[..length].into()));
            }
        }
    }
}

fn ip(machine: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 83, 0, machine as u8 + 1)
}
