//! Requests about this node: its status, its log level and the backends of its devices.

use std::sync::Arc;

use ringhold_wire::wire::{Code, Failed, Latencies, Response, Status};

use super::Admin;
use crate::device::Device;
use crate::runtime::logs::{self, Level};
use crate::telemetry::snapshot;

impl Admin {
    pub(crate) fn status(&self) -> Status {
        snapshot::status(&self.router, self.started.elapsed())
    }

    pub(super) fn latencies(&self) -> Latencies {
        let waits = self.router.routes.present().map(|device| {
            let timings = device.dispatcher.lock().timings();
            (device.name.clone(), timings.waits.buckets.to_vec())
        });
        let windows = self.router.routes.present().filter_map(|device| {
            let window = device.dispatcher.lock().queues.flow().window()?;
            Some((device.name.clone(), window))
        });
        Latencies {
            asks: self.router.sessions.observed().read().asks.buckets.to_vec(),
            waits: waits.collect(),
            windows: windows.collect(),
        }
    }

    /// Changes how much the node logs.
    pub(super) fn log_level(&self, name: &str) -> Response {
        let Some(level) = Level::named(name) else {
            return Response::Failed(Failed::new(Code::InvalidRequest, format!("there is no log level `{name}`")));
        };
        match logs::set_level(level) {
            Some(before) => {
                tracing::info!(
                    "the node logs at level {name} from now on, and at level {} again once it restarts",
                    before.word()
                );
                Response::LogLevel(before.word().into())
            }
            None => Response::Failed(Failed::new(
                Code::Conflict,
                "cannot change the log level: the node runs inside another program, which owns the log",
            )),
        }
    }

    pub(super) fn retry(&self, name: &str) -> Response {
        match self.device_called(name) {
            Ok(device) => Response::Retrying(device.try_again()),
            Err(failed) => Response::Failed(failed),
        }
    }

    pub(super) fn leave_backend(&self, name: &str) -> Response {
        let leaving = self.device_called(name).and_then(|device| device.leave_backend());
        match leaving {
            Ok(to) => Response::LeavingBackend(to),
            Err(failed) => Response::Failed(failed),
        }
    }

    fn device_called(&self, name: &str) -> Result<&Arc<Device>, Failed> {
        self.router.routes.present().find(|device| device.name == name).ok_or_else(|| {
            let names: Vec<&str> = self.router.routes.present().map(|device| device.name.as_str()).collect();
            Failed::new(Code::NotFound, format!("there is no device `{name}`: the node has {}", names.join(", ")))
        })
    }
}
