//! Machines of a test, and what is between them: network namespaces of this kernel, and a switch that is a thread of this process.
//!
//! What a machine sends comes out of a TUN device, and the switch puts it into that of another: at once, late, or never. So it needs
//! no more of the kernel than that device; few have the module that delays packets.
//!
//! Nothing of it has a name outside. A namespace is there for as long as somebody has it open or runs in it, and a device for as long as
//! it is open, so that however a test ends, nothing of them is left on the machine.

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

/// A network of its own: interfaces, addresses, routes.
#[derive(Clone)]
pub struct Namespace(Arc<OwnedFd>);

impl Namespace {
    fn new() -> io::Result<Namespace> {
        let thread = std::thread::spawn(|| {
            // SAFETY: only this thread's network changes, of which it has nothing open, and the thread ends.
            unsafe { unshare_unsafe(UnshareFlags::NEWNET) }?;
            Ok(Namespace(Arc::new(File::open("/proc/thread-self/ns/net")?.into())))
        });
        thread.join().expect("it does not panic")
    }

    /// What the calling thread opens from now on is of this network.
    pub fn enter(&self) -> io::Result<()> {
        Ok(move_into_link_name_space(self.0.as_fd(), Some(LinkNameSpaceType::Network))?)
    }

    /// A program that runs in this network, and dies with the thread that starts it.
    pub fn command(&self, program: &str) -> Command {
        let (mut command, namespace) = (Command::new(program), self.clone());
        // SAFETY: between fork and exec there are two system calls, and nothing is allocated.
        unsafe {
            command.pre_exec(move || {
                set_parent_process_death_signal(Some(Signal::KILL))?;
                namespace.enter()
            })
        };
        command
    }

    /// Runs a command of words that there are no spaces in, and gives what it said.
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

    /// Makes an interface `eth0` whose packets come out here, and go in.
    fn interface(&self) -> io::Result<File> {
        /// What `TUNSETIFF` takes: the kernel's `ifreq`.
        #[repr(C)]
        struct Request {
            name: [u8; 16],
            flags: u16,
            rest: [u8; 22],
        }
        const TUNSETIFF: rustix::ioctl::Opcode = opcode::write::<i32>(b'T', 202);
        /// `IFF_TUN | IFF_NO_PI`: packets of IP, and nothing before them.
        const FLAGS: u16 = 0x1001;
        let namespace = self.clone();
        // A device is of the network that it was opened in.
        let thread = std::thread::spawn(move || {
            namespace.enter()?;
            let open = File::options().read(true).write(true).open("/dev/net/tun");
            // Whatever keeps it from being opened, there is none.
            let device = open.map_err(|e| io::Error::new(ErrorKind::NotFound, format!("/dev/net/tun: {e}")))?;
            let mut request = Request { name: *b"eth0\0\0\0\0\0\0\0\0\0\0\0\0", flags: FLAGS, rest: [0; 22] };
            // SAFETY: that is what the call takes, and writes the name into.
            unsafe { ioctl(&device, Updater::<TUNSETIFF, Request>::new(&mut request)) }?;
            Ok(device)
        });
        thread.join().expect("it does not panic")
    }
}

/// Whether an error says that this machine or user has not what a [`Lan`] needs. Any other is a failure.
pub fn is_lacking(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::NotFound | ErrorKind::Unsupported)
}

/// Machines at one switch, by number.
pub struct Lan {
    pub machines: Vec<Namespace>,
    wires: Arc<Mutex<Vec<Wire>>>,
}

/// What becomes of what a machine sends.
#[derive(Clone, Debug, Default)]
pub struct Wire {
    /// Machines that nothing comes to.
    cut: HashSet<usize>,
    loses_some: bool,
    is_long: bool,
    /// Packets that were lost though there is a way, and those that came late.
    pub lost: u64,
    pub late: u64,
}

/// One packet in so many is lost where some are.
const LOST_ONE_IN: u64 = 10;
/// How late a packet comes at least where the way is long, and how much later it may: such packets overtake each other.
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
        // Whether there is what makes a wire thin, before anything depends on it.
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

    /// From now on nothing that one machine sends comes to the other. The way back is as it was.
    pub fn cut(&self, from: usize, to: usize) {
        self.wires.lock()[from].cut.insert(to);
    }

    pub fn mend(&self, from: usize, to: usize) {
        self.wires.lock()[from].cut.remove(&to);
    }

    /// Some of what a machine sends is lost.
    pub fn lose_some(&self, machine: usize) {
        self.wires.lock()[machine].loses_some = true;
    }

    /// All that a machine sends has to go through a thin wire, and a long one.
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

    /// How many bytes have gone through a machine's thin wire.
    pub fn shaped(&self, machine: usize) -> u64 {
        let told = self.machines[machine].run("tc -s qdisc show dev eth0 root").expect("it was done before");
        let number = told.split_once("Sent ").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
        number.unwrap_or_else(|| panic!("no number of them in {told}"))
    }
}

impl Wire {
    /// How late a packet comes to a machine, if it does.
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

/// The switch, which works for as long as the process lives.
fn carry(devices: &[File], wires: &Mutex<Vec<Wire>>) {
    // By when each is due, and in the order in which they came where that is the same.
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
            // IPv4, whose addresses tell the machine; others are nobody's.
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
