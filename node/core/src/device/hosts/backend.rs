//! One of the ways to run a device.

use std::sync::Arc;

use ringhold_actor::id::TypeId;
use ringhold_actor::outbox::Owners;
use ringhold_actor::registry::Registry;
use ringhold_kernels::link::Link;
use ringhold_kernels::segment::{Segment, Shape};

use super::Error;
use super::host::DeviceHost;
use super::supervisor::Limits;
use crate::config::DeviceKind;

/// A backend that can run a device.
pub struct Backend {
    /// The display name, such as `cuda:0` or `cpu`.
    pub name: String,
    pub kind: DeviceKind,
    pub shape: Shape,
    pub host: Box<dyn DeviceHost>,
    pub limits: Limits,
    /// The reason why the backend is unavailable when the node starts, if it is.
    pub unusable: Option<String>,
    /// Whether it is a GPU that the node has chosen automatically, and that has handled no message yet.
    pub is_tentative: bool,
    /// The types whose actors are shared by all tenants.
    pub shared_types: Arc<[TypeId]>,
}

impl Backend {
    /// Creates a segment for this backend's hosts with the given owner table, and returns the node's end of it.
    pub(in crate::device) fn link(&self, device: &str, registry: &Registry, owners: &Owners) -> Result<Link, Error> {
        let segment = Segment::create(self.shape, registry.layout_hash(), owners);
        let segment = segment.map_err(|e| Error::Segment(device.into(), e))?;
        segment.share_types(&self.shared_types);
        Ok(Link::new(segment, self.host.bells().workers))
    }
}
