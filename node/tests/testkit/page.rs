// The harness for the examples in the manual.

use ringhold::client::{Client, Options};
use ringhold::config::{Config, Device, DeviceKind, Devices, Host};
use ringhold::node::{Environment, Node};
use ringhold::shipped::counter;
use ringhold_storage::blocks::InMemory;
use ringhold_storage::checkpoints::Checkpoints;

/// Runs an example with the client of a new node that has counters.
pub fn run(example: impl AsyncFnOnce(Client) -> Result<(), Box<dyn std::error::Error>>) {
    run_with::<counter::Actor>(example);
}

/// Like `run`, with another actor type.
pub fn run_with<A: ringhold::rt::Actor>(example: impl AsyncFnOnce(Client) -> Result<(), Box<dyn std::error::Error>>) {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let device = Device { kind: DeviceKind::Cpu, host: Host::InProcess, workers: Some(1), ..Device::default() };
        let mut config = Config { devices: Devices(vec![device]), ..Config::default() };
        config.node.listen = "127.0.0.1:0".parse().unwrap();
        let mut registry = ringhold::Registry::new();
        registry.register::<A>().unwrap();
        let (mut environment, identity) = Environment::in_memory().unwrap();
        let blocks = std::sync::Arc::new(InMemory::default());
        environment.storage.checkpoints = Some(Checkpoints::open(blocks, Default::default()).unwrap());
        let node = Node::start(&config, registry, environment).await.unwrap();
        let options = Options::new(node.address().to_string(), identity).with::<A>();
        if let Err(error) = example(Client::connect(options).await.unwrap()).await {
            panic!("{error}");
        }
    });
}
