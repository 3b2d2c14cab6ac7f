//! Keeps a node in its cluster while it must not or cannot start its devices. It votes, keeps replicas and accepts deploys, so a revision
//! that starts nowhere can still be rolled back.

use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::message::VALUE_BYTES_MAX;
use ringhold_cluster::state::State;
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::{Code, Failed, Owners, Request, Response, TypeLayout};
use tokio::time::{sleep, timeout};

use super::phase::{Event, RETRY_AFTER_MIN, StartFailure};
use super::{Deployer, Preparer};
use crate::admin::answer_about_program;
use crate::config::Config;
use crate::device::sharing::Sharing;
use crate::membership::{Cluster, Requests};
use crate::messaging::catalog::Catalog;
use crate::messaging::ingress::{About, ClientLedger, Home, Ingress};
use crate::messaging::session::Session;
use crate::node::join::{address, member};
use crate::node::start::listen;
use crate::node::{ControlGuard, Environment, Error};
use crate::server::Services;
use crate::telemetry::health::report::Reporter;

/// The timeout for reading the agreed state, and the pause before the next attempt.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const READ_INTERVAL: Duration = Duration::from_millis(50);

/// Returns once the node should try to start again.
pub(super) async fn stand_by(
    deployer: &Arc<Deployer>,
    config: &Config,
    Environment { network, devices, storage }: Environment,
    reporter: &Reporter,
) -> Result<(), Error> {
    let (registry, failure) = {
        let mut memory = deployer.memory.lock();
        (memory.loaded.registry.clone(), memory.phase.failure())
    };
    let why = match &failure {
        Some(failure) => format!("it cannot start the deployed revision: {}", failure.why),
        None => "it waits until all nodes have stopped the previous revision".into(),
    };
    let waits_for = &reporter.reports().waits_for;
    waits_for.set(why.clone());
    let cluster = member(config, &[], &registry, &storage, &network, Default::default());
    let _control = ControlGuard(cluster.clone());
    let _preparer =
        Preparer::new(deployer.clone(), &cluster, config, &storage, (Vec::new(), Sharing::default(), devices));
    let server = listen(config, &storage, &network, &cluster, waits_for).await?;
    cluster.start_unadmitted(address(config, server.address())).await?;
    let about = About {
        node: cluster.options.node.clone(),
        home: Home { id: cluster.id(), number: cluster.number() },
        payload_bytes_max: VALUE_BYTES_MAX as u32,
        types: registry.types().iter().map(|of| TypeLayout::of(&of.schema)).collect(),
    };
    let standby = Arc::new(Standby { cluster: cluster.clone(), about, why });
    let services = Services {
        ingress: standby.clone(),
        ledger: standby.clone(),
        requests: standby,
        catalog: Arc::new(Catalog::new(registry, Arc::default(), cluster.clone())),
        shedder: Arc::default(),
        lease: None,
    };
    let retry_after = failure.as_ref().map_or(RETRY_AFTER_MIN, |failure| failure.retry_after);
    let waiting = async {
        // An outdated state would admit revoked certificates, and show an earlier deploy.
        while cluster.control().read(READ_TIMEOUT).await.is_err() {
            sleep(READ_INTERVAL).await;
        }
        server.open(services, Default::default());
        let _ = timeout(retry_after, cluster.until(|state| may_start(state, failure.as_ref()))).await;
        let deployed = cluster.state().current_source().filter(|source| source.is_deployed);
        deployer.step(Event::Wants(deployed.map(Box::new)));
    };
    tokio::select! {
        biased;
        () = cluster.stand_by() => {}
        () = waiting => {}
        // A node without a quorum, or one that was removed, learns why when it starts.
        () = sleep(retry_after * 2) => {}
    }
    server.pause_clients().await;
    cluster.close();
    cluster.end_for_restart().await;
    server.close_for_restart().await;
    Ok(())
}

/// Returns whether all nodes have stopped the previous revision, and another text has replaced the one that failed, if any.
fn may_start(state: &State, failure: Option<&StartFailure>) -> bool {
    let is_replaced = |failure: &StartFailure| state.deployed_id().is_some_and(|id| id != failure.id);
    !state.is_switching() && failure.is_none_or(is_replaced)
}

/// Answers requests about the program, and admits no messages.
struct Standby {
    cluster: Arc<Cluster>,
    about: About,
    why: String,
}

impl Requests for Standby {
    fn request(&self, request: Request) -> BoxFuture<'_, Response> {
        Box::pin(async move {
            let answer = match &request {
                Request::Cluster(request) => answer_about_program(&self.cluster, request).await,
                _ => None,
            };
            let unavailable = || Err(Failed::new(Code::Unavailable, format!("the node runs no devices: {}", self.why)));
            match answer.unwrap_or_else(unavailable) {
                Ok(answer) => Response::Cluster(answer),
                Err(failed) => Response::Failed(failed),
            }
        })
    }
}

impl Ingress for Standby {
    fn admit(&self, _: &Arc<Session>, _: &[u8]) -> usize {
        0
    }

    fn room(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }

    fn about(&self) -> About {
        self.about.clone()
    }

    fn owners(&self) -> Owners {
        self.cluster.owners()
    }

    fn stands_by(&self) -> bool {
        true
    }

    fn is_revoked(&self, serial: &[u8]) -> bool {
        self.cluster.state().has_revoked(serial)
    }
}

impl ClientLedger for Standby {}
