//! The end of a run: lets the cluster settle, and checks the clients' observations against the final state.

use std::time::Duration;

use ringhold::client::Client;
use ringhold_storage::dead_letters::{DeadLetters, Filter};
use ringhold_wire::wire::IDLE_TIMEOUT;
use tokio::time::{sleep, timeout};

use super::{SETTLE_BUDGET, World, rally};
use crate::observed;
use crate::recovery::check::{self, Evidence};
use crate::recovery::clients::{connect, look};
use crate::recovery::plan::{DELAY_MAX, Operation};
use crate::single_node::check::ClientOutcome;

impl World {
    /// Checks the final state, and returns all observations.
    pub(super) async fn end(&self, clients: Vec<Client>) -> Evidence {
        // A client resends the messages that a node accepted and then lost in a power failure. It must first notice the
        // failure, which may take the whole idle timeout.
        sleep(IDLE_TIMEOUT + Duration::from_secs(1)).await;
        for client in &clients {
            match timeout(SETTLE_BUDGET, client.flush()).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => self.violation(format!("a client does not know what became of its tells: {error}")),
                Err(_) => {
                    self.violation(format!("a client's tells had not arrived within {} s", SETTLE_BUDGET.as_secs()))
                }
            }
        }
        self.settle().await;
        // Wait until every timer has fired, and any restarting device is up again.
        sleep(DELAY_MAX + Duration::from_secs(1)).await;
        let client = connect(self.client_options(true)).await;
        self.settle_for(&client).await;
        let sources = self.logs.lock().len() as u64;
        let looked = look(&client, sources).await;
        let _ = client.close().await;
        looked.iter().filter_map(|looked| looked.as_ref().err()).for_each(|failed| self.violation(failed.clone()));
        let states = looked.into_iter().flatten().collect();
        let mut reconnects = 0;
        for client in clients {
            reconnects += client.stats().reconnects;
            match timeout(SETTLE_BUDGET, client.close()).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => self.violation(format!("a client closed, and was told: {error}")),
                Err(_) => self.violation(format!("a client had not closed within {} s", SETTLE_BUDGET.as_secs())),
            }
        }
        let operations: Vec<Vec<(Operation, ClientOutcome)>> =
            self.logs.lock().iter().map(|log| log.lock().clone()).collect();
        let answered = |(_, said): &&(Operation, ClientOutcome)| matches!(said, ClientOutcome::Reply(_));
        let devices: Vec<_> = self.sites.iter().flat_map(|site| site.devices()).collect();
        let mut figures = *self.figures.lock();
        figures.answers = operations.iter().flatten().filter(answered).count() as u64;
        figures.reconnects = reconnects;
        figures.datagrams = self.net.datagrams();
        figures.writes_lost = self.sites.iter().map(|site| site.disk.figures().lost).sum();
        figures.device_restarts = devices.iter().flat_map(|d| d.terms()).map(|t| u64::from(t.saturating_sub(1))).sum();
        let newest = self.newest();
        figures.failovers = newest.iter().flat_map(|state| state.devices.values()).map(|device| device.term - 1).sum();
        *self.figures.lock() = figures;
        self.trace_dead_letters();
        let stops = figures.stops + figures.disks.step_downs;
        let evidence = Evidence {
            committed: self.plan.committed(),
            devices: None,
            operations,
            moments: self.moments.lock().clone(),
            runs: observed::so_far().into_iter().filter(|run| !rally::has(run)).collect(),
            states,
            stops: stops > 0,
            failures: figures.power_failures
                + stops
                + figures.given_up
                + figures.failovers
                + figures.left
                + figures.disks.replaced,
            crashed: devices.iter().flat_map(|devices| devices.crashed()).any(|crashed| crashed),
            clock_jumps: Vec::new(),
        };
        check::check(&evidence).into_iter().for_each(|violation| self.violation(violation));
        evidence
    }

    fn trace_dead_letters(&self) {
        for site in &self.sites {
            let listed = site.letters.list(&Filter::default(), usize::MAX).expect("letters in memory can be read");
            for (_, letter) in listed.letters {
                self.trace.event(format_args!("node {} has {letter:?}", site.number));
            }
        }
    }

    /// Waits for the cluster to settle. Once a client is told that it has settled, no more messages may be handled.
    async fn settle_for(&self, client: &Client) {
        match client.settle(SETTLE_BUDGET).await {
            Ok(settled) if settled.settled => {}
            other => return self.violation(format!("a client waited for all to be done, and was told {other:?}")),
        }
        let handled = || -> Vec<u64> {
            let running = self.running();
            let devices = running.iter().flat_map(|(_, node)| node.router.devices());
            devices.map(|device| device.status().handled).collect()
        };
        let before = handled();
        sleep(Duration::from_secs(1)).await;
        if handled() != before {
            self.violation("a client was told that all was done, and then more messages were handled".into());
        }
    }

    async fn settle(&self) {
        for (site, node) in self.running() {
            if !node.router.settled(SETTLE_BUDGET).await {
                let budget = SETTLE_BUDGET.as_secs();
                self.violation(format!("node {} had not handled everything within {budget} s", site.number));
            }
        }
    }
}
