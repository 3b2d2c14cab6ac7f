//! Deploys: one revision for all nodes, and the steps in which they switch to it.
//!
//! [`Command::Activate`](crate::state::Command::Activate) gives every node a [`SwitchStep`]. While any node has yet to stop, no node
//! is admitted. Afterwards only nodes with the deployed text are. A node starts devices only after its admission, so two revisions
//! never run at once.

use std::collections::{BTreeMap, BTreeSet};

use ringhold_wire::settings::DEPLOY;
use ringhold_wire::wire;
use serde::{Deserialize, Serialize};

use super::{DEPLOYED, NewRevision, RUNS, SWITCH, source_id};
use crate::state::tokens::{FACT, LENGTH_BYTES};
use crate::state::{Member, NodeNumber, Outcome, Refused, Settings, State, replay, source_text};

const SETTING: [u8; 2] = [FACT, 6];

/// How far a node has come in leaving the revision that a deploy has replaced. The agreed state stores these numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SwitchStep {
    /// It may not know of the deploy yet.
    Serving = 0,
    /// It admits nothing from clients, holds the output of its actors, and has delivered all their earlier messages.
    Holding = 1,
    /// Its devices have stopped, and it is about to start again.
    Stopped = 2,
    /// It was declared dead, so its work has no effect any more.
    Dead = 3,
}

/// The actor types with which a node is admitted: [`Member::types`] and [`Member::committed`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeTypes {
    pub types: BTreeMap<String, u64>,
    pub committed: BTreeSet<String>,
}

/// A revision that the nodes have compiled and checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activation {
    /// Identifies the client's request.
    pub id: u64,
    /// The deployed revision so far.
    pub replaces: Option<u32>,
    pub is_rollback: bool,
    pub revision: NewRevision,
    pub types: NodeTypes,
    /// See [`Deployment::plan`].
    pub plan: Vec<u8>,
    /// The incarnation of every member before the checks. A node that has started since may not pass them.
    pub runs: BTreeMap<NodeNumber, u64>,
}

/// The record of the last deploy. The agreed state stores this encoding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deployment {
    pub id: u64,
    /// The revision that a rollback returns to. After a rollback it is the deployed one, so that a repeated rollback does nothing.
    pub rollback: Option<u32>,
    types: NodeTypes,
    /// The encoded plan, for a client that repeats its request because the switch has closed its connection. It may be empty.
    pub plan: Vec<u8>,
}

impl State {
    /// Returns the setting `deploy`.
    pub fn allows_deploys(&self) -> bool {
        self.tokens.contains_key(&SETTING[..])
    }

    /// Returns the revision that all nodes must run, if a deploy has chosen one.
    pub fn deployed_revision(&self) -> Option<u32> {
        self.entries(DEPLOYED).next().map(|entry| entry.number as u32)
    }

    /// Returns the [`source_id`] of the deployed revision.
    pub fn deployed_id(&self) -> Option<String> {
        let number = self.deployed_revision()?;
        Some(source_id(&self.revision(number)?.sha256, self.lineage(number)))
    }

    /// Returns the record of the deployed revision.
    pub fn deployment(&self) -> Option<Deployment> {
        wire::decode(self.entries(DEPLOYED).next()?.content).ok()
    }

    /// Returns the step of a node that has not been admitted since the last deploy.
    pub fn switch_step(&self, node: NodeNumber) -> Option<SwitchStep> {
        let steps = [SwitchStep::Serving, SwitchStep::Holding, SwitchStep::Stopped, SwitchStep::Dead];
        steps.get(self.entry(SWITCH, node.into())?.value as usize).copied()
    }

    /// Returns whether all nodes have reached a step.
    pub fn all_have_reached(&self, step: SwitchStep) -> bool {
        self.entries(SWITCH).all(|entry| entry.value >= step as u64)
    }

    /// Returns whether some node may still run a revision that a deploy has replaced.
    pub fn is_switching(&self) -> bool {
        !self.all_have_reached(SwitchStep::Stopped)
    }

    /// Returns whether the other nodes wait for this one to stop.
    pub fn awaits_stop_of(&self, node: NodeNumber) -> bool {
        self.switch_step(node).is_some_and(|step| step < SwitchStep::Stopped)
    }

    /// Checks that a deploy may replace this deployed revision now.
    pub fn check_deploy(&self, replaces: Option<u32>) -> Result<(), Refused> {
        if !self.allows_deploys() {
            return Err(Refused::DeploysOff);
        }
        if self.deployed_revision() != replaces {
            return Err(Refused::OtherDeploy);
        }
        if self.is_switching() { Err(Refused::Switching) } else { Ok(()) }
    }

    /// Checks that a node may start with its source file now.
    pub fn check_revision(&self, member: &Member) -> Result<(), Refused> {
        if self.is_switching() {
            return Err(Refused::Switching);
        }
        let is_other = self.deployed_id().is_some_and(|id| !member.types.contains_key(&source_text(&id).0));
        match self.deployed_revision().filter(|_| is_other).and_then(|number| self.source(number)) {
            Some(source) => Err(Refused::NotDeployed(Box::new(source))),
            None => Ok(()),
        }
    }

    pub(in crate::state) fn set_deploy(&mut self, value: &str) -> Result<Outcome, Refused> {
        Settings::check(DEPLOY.name, value)?;
        if value == "on" {
            self.tokens.insert(SETTING.into(), 0);
        } else if self.is_switching() {
            return Err(Refused::Switching);
        } else {
            self.tokens.remove(&SETTING[..]);
            self.remove_entries(DEPLOYED);
        }
        Ok(Outcome::Done)
    }

    /// Allows deploys in a new cluster.
    pub(in crate::state) fn begin_deploys(&mut self) {
        if self.has_reached(replay::DEPLOYS) {
            self.tokens.insert(SETTING.into(), 0);
        }
    }

    pub(in crate::state) fn activate(&mut self, activation: Activation) -> Result<Outcome, Refused> {
        let Activation { id, replaces, is_rollback, revision, types, plan, runs } = activation;
        if self.deployment().is_some_and(|deployment| deployment.id == id) {
            return Ok(Outcome::Done);
        }
        self.check_deploy(replaces)?;
        if let Some((node, _)) = self.nodes.iter().find(|(node, member)| runs.get(node) != Some(&member.incarnation)) {
            return Err(Refused::StartedAgain(*node));
        }
        let number = self.newest_revision().saturating_add(1);
        let rollback = if is_rollback { Some(number) } else { self.current_revision() };
        let encoded = wire::encode(&Deployment { id, rollback, types, plan }).expect("it is smaller than its command");
        self.remove_entries(DEPLOYED);
        self.insert_entry(DEPLOYED, number.into(), &encoded[LENGTH_BYTES..], 0);
        self.add_revision(number, revision);
        let admitted: Vec<_> = self.nodes.keys().copied().filter(|node| self.switch_step(*node).is_none()).collect();
        for node in admitted {
            let step = if self.devices_of(node).next().is_some() { SwitchStep::Serving } else { SwitchStep::Dead };
            self.insert_entry(SWITCH, node.into(), &[], step as u64);
        }
        self.complete_switch();
        Ok(Outcome::Done)
    }

    /// Records a step of a node that takes part in a switch. Steps never go back.
    pub(in crate::state) fn advance_switch(&mut self, node: NodeNumber, step: SwitchStep) {
        let was_awaited = self.awaits_stop_of(node);
        if self.switch_step(node).is_some_and(|before| before < step) {
            self.insert_entry(SWITCH, node.into(), &[], step as u64);
        }
        if was_awaited {
            self.complete_switch();
        }
    }

    /// Forgets the step of a node that was removed.
    pub(in crate::state) fn leave_switch(&mut self, node: NodeNumber) {
        self.advance_switch(node, SwitchStep::Dead);
        self.remove_entry(SWITCH, node.into());
    }

    /// Records that a node has been admitted, and so runs the deployed revision if there is one.
    pub(in crate::state) fn admit_to_deployment(&mut self, node: NodeNumber) {
        self.remove_entry(SWITCH, node.into());
        if let Some(revision) = self.deployed_revision() {
            self.insert_entry(RUNS, node.into(), &[], revision.into());
        }
    }

    /// Once all nodes have stopped, gives every member the types that it will start with. Otherwise the types of a dead node could
    /// keep the others from being admitted, or from taking over its devices.
    fn complete_switch(&mut self) {
        let Some((revision, deployment)) = self.deployed_revision().zip(self.deployment()) else { return };
        if self.is_switching() {
            return;
        }
        self.remove_entries(RUNS);
        for node in Vec::from_iter(self.nodes.keys().copied()) {
            self.insert_entry(RUNS, node.into(), &[], revision.into());
        }
        for member in self.nodes.values_mut() {
            member.types.clone_from(&deployment.types.types);
            member.committed.clone_from(&deployment.types.committed);
        }
    }
}
