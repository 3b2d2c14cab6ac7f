//! A node in this process, for the measurements that control its device directly.

use std::sync::Arc;

use ringhold::client::{Client, Options};
use ringhold::config::{Config, DeviceKind};
use ringhold::node::{Environment, Node};
use ringhold_node::device::Device;

use crate::harness::quic::LOOPBACK;
use crate::harness::{Failure, with_types};

/// A node with one CPU device of one worker, whose host is a separate process.
pub struct LocalNode {
    pub node: Node,
    pub client: Client,
    _directory: tempfile::TempDir,
}

impl LocalNode {
    pub async fn start(change: impl FnOnce(&mut Config)) -> Result<LocalNode, Failure> {
        let directory = tempfile::tempdir()?;
        let mut config = Config::default();
        config.node.data_dir = directory.path().into();
        config.node.listen = LOOPBACK;
        config.devices.0[0].kind = DeviceKind::Cpu;
        config.devices.0[0].workers = Some(1);
        change(&mut config);
        let node = Node::start(&config, crate::registry(), Environment::real(&config)?).await?;
        let options = Options::from_data_dir(node.address().to_string(), directory.path())?;
        let client = Client::connect(with_types(options)).await?;
        Ok(LocalNode { node, client, _directory: directory })
    }

    pub fn device(&self) -> &Arc<Device> {
        &self.node.router().devices()[0]
    }

    pub async fn end(self) -> Result<(), Failure> {
        self.client.close().await?;
        self.node.drain().await;
        Ok(())
    }
}
