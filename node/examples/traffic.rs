//! A simulation in step: the junctions of a city pass cars to their neighbours. See docs/traffic.md.
//!
//! `cargo run --example traffic`

use std::error::Error;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use ringhold::client::{Client, Options};
use ringhold::config::{Config, Device, DeviceKind, Devices, Host};
use ringhold::node::{Environment, Node};
use ringhold::{Key, Registry};

/// A square of streets whose opposite edges meet, divided into square districts.
#[ringhold::shared]
pub mod city {
    /// Junctions along a side of the city, and of a district.
    pub const SIDE: u32 = 40;
    pub const DISTRICT: u32 = 8;

    /// Returns the district of a junction, and its number there.
    pub fn address(x: u32, y: u32) -> (u32, u32) {
        (y / DISTRICT * SIDE + x / DISTRICT, y % DISTRICT * DISTRICT + x % DISTRICT)
    }

    /// Returns the address of the next junction to the east (0), south (1), west (2) or north (3).
    pub fn neighbour(district: u32, number: u32, heading: u32) -> (u32, u32) {
        let x = district % SIDE * DISTRICT + number % DISTRICT;
        let y = district / SIDE * DISTRICT + number / DISTRICT;
        match heading {
            0 => address((x + 1) % SIDE, y),
            1 => address(x, (y + 1) % SIDE),
            2 => address((x + SIDE - 1) % SIDE, y),
            _ => address(x, (y + SIDE - 1) % SIDE),
        }
    }
}

/// A junction with traffic lights, and a queue for each heading.
#[ringhold::actor]
pub mod junction {
    use super::city;

    /// How many cars of a queue cross in a tick.
    const CROSSING_MAX: u32 = 3;

    pub struct State {
        pub queues: [u32; 4],
        /// The cars that arrive in even and in odd ticks. A neighbour may have its tick before this junction does.
        pub arriving: [[u32; 4]; 2],
    }

    pub enum Message {
        Start { queues: [u32; 4] },
        Tick { tick: u32 },
        Cars { tick: u32, heading: u32, cars: u32 },
        Count,
    }

    pub enum Reply {
        Cars { cars: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Start { queues } => state.queues = queues,
            Message::Cars { tick, heading, cars } => state.arriving[tick % 2][heading] += cars,
            Message::Tick { tick } => {
                for (heading, cars) in state.arriving[tick % 2].iter().enumerate() {
                    // One car of three turns right.
                    state.queues[heading] += *cars - *cars / 3;
                    state.queues[(heading + 1) % 4] += *cars / 3;
                }
                state.arriving[tick % 2].fill(0);
                // The street with more cars has the green light.
                let queues = state.queues;
                let green: u32 = if queues[0] + queues[2] >= queues[1] + queues[3] { 0 } else { 1 };
                for heading in [green, green + 2] {
                    let cars = state.queues[heading].min(CROSSING_MAX);
                    state.queues[heading] -= cars;
                    let (district, number) = city::neighbour(ctx.id().group(), ctx.id().member(), heading);
                    ctx.send(id(Key::near(district, number)), Message::Cars { tick: tick + 1, heading, cars });
                }
            }
            Message::Count => {
                let arriving: u32 = state.arriving.iter().map(|cars| cars.iter().sum::<u32>()).sum();
                ctx.reply(Reply::Cars { cars: state.queues.iter().sum::<u32>() + arriving });
            }
        }
    }
}

/// How long one tick may take.
const TICK_LIMIT: Duration = Duration::from_secs(60);

/// Returns the keys of all junctions, row by row. Those of a district have one shard, and so one worker.
fn junctions() -> impl Iterator<Item = Key> {
    let addresses = (0..city::SIDE).flat_map(|y| (0..city::SIDE).map(move |x| city::address(x, y)));
    addresses.map(|(district, number)| Key::near(district, number))
}

/// Returns the cars that wait at a junction when the simulation begins.
fn rush_hour(junction: Key) -> [u32; 4] {
    [0, 1, 2, 3].map(|heading| (junction.group() * 5 + junction.member() * (heading + 3)) % 11)
}

/// Runs the city, and returns how many cars are at each junction in the end.
async fn simulate(client: &Client, ticks: u32) -> Result<Vec<u32>, Box<dyn Error>> {
    client.tell_all(junctions(), |key| junction::Message::Start { queues: rush_hour(key) }).await?;
    for tick in 0..ticks {
        client.step_every(junction::Message::Tick { tick }, 1, TICK_LIMIT).await?;
    }
    let mut all = Vec::new();
    let note = |_, junction::Reply::Cars { cars }| all.push(cars);
    client.ask_all(junctions(), junction::Message::Count, TICK_LIMIT, note).await?;
    Ok(all)
}

/// Starts a node in this process, which keeps nothing on the disk.
async fn start() -> Result<(Node, Client), Box<dyn Error>> {
    let device = Device { kind: DeviceKind::Cpu, host: Host::InProcess, workers: Some(2), ..Device::default() };
    let mut config = Config { devices: Devices(vec![device]), ..Config::default() };
    config.node.listen = "127.0.0.1:0".parse()?;
    let mut registry = Registry::new();
    registry.register_fast::<junction::Actor>()?;
    let (environment, identity) = Environment::in_memory()?;
    let node = Node::start(&config, registry, environment).await?;
    let client = Client::connect(Options::new(node.address().to_string(), identity).with::<junction::Actor>()).await?;
    Ok((node, client))
}

async fn run() -> Result<(), Box<dyn Error>> {
    let (node, client) = start().await?;
    let (ticks, began) = (200, Instant::now());
    let cars = simulate(&client, ticks).await?;
    println!("{ticks} ticks of {} junctions took {} ms", cars.len(), began.elapsed().as_millis());
    println!("{} cars, {} of them at the worst junction", cars.iter().sum::<u32>(), cars.iter().max().unwrap_or(&0));
    client.close().await?;
    node.drain().await;
    Ok(())
}

#[tokio::main]
async fn main() -> ExitCode {
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Computes the same with two arrays.
    fn plainly(ticks: u32) -> Vec<u32> {
        let side = city::SIDE as usize;
        let mut queues: Vec<[u32; 4]> = junctions().map(rush_hour).collect();
        for _ in 0..ticks {
            let mut next = queues.clone();
            for (at, queue) in queues.iter().enumerate() {
                let green = usize::from(queue[0] + queue[2] < queue[1] + queue[3]);
                for heading in [green, green + 2] {
                    let (east, south) = [(1, 0), (0, 1), (side - 1, 0), (0, side - 1)][heading];
                    let to = (at / side + south) % side * side + (at % side + east) % side;
                    let cars = queue[heading].min(3);
                    next[at][heading] -= cars;
                    next[to][heading] += cars - cars / 3;
                    next[to][(heading + 1) % 4] += cars / 3;
                }
            }
            queues = next;
        }
        queues.iter().map(|queue| queue.iter().sum()).collect()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn every_junction_has_the_cars_that_a_plain_computation_gives() {
        let (_node, client) = start().await.unwrap();
        assert_eq!(simulate(&client, 20).await.unwrap(), plainly(20));
    }
}
