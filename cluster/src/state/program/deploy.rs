//! Deploys: one revision for all nodes, and the steps in which they switch to it.
//!
//! [`Command::Activate`](crate::state::Command::Activate) gives every node a [`SwitchStep`]. While any node has yet to stop, no node
//! is admitted. Afterwards only nodes with the deployed text are. A node starts devices only after its admission, so two revisions
//! never run at once.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{NewRevision, source_id};
use crate::state::{Member, NodeNumber, Outcome, Refused, State, source_text};

/// How far a node has come in leaving the revision that a deploy has replaced.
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

/// A node's finding, after its last checkpoints of a switch, that the deployed revision cannot load one of its actors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retraction {
    pub node: NodeNumber,
    /// The deployed revision.
    pub revision: u32,
    /// The text and the types that the node has run so far.
    pub previous: NewRevision,
    pub types: NodeTypes,
    /// The reason, for the client of the deploy.
    pub refusal: String,
}

/// In [`Deployment::plan`], this precedes the reason for a [`Retraction`]. A plan starts with its length, which is not zero.
const RETRACTED: [u8; 4] = [0; 4];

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

impl Deployment {
    /// Returns why the deploy was retracted, if it was.
    pub fn refusal(&self) -> Option<String> {
        self.plan.strip_prefix(&RETRACTED).map(|text| String::from_utf8_lossy(text).into())
    }
}

impl State {
    /// Returns the revision that all nodes must run, if a deploy has chosen one.
    pub fn deployed_revision(&self) -> Option<u32> {
        self.program.deployed.as_ref().map(|(revision, _)| *revision)
    }

    /// Returns the [`source_id`] of the deployed revision.
    pub fn deployed_id(&self) -> Option<String> {
        let number = self.deployed_revision()?;
        Some(source_id(&self.revision(number)?.sha256, self.lineage(number)))
    }

    /// Returns the record of the deployed revision.
    pub fn deployment(&self) -> Option<&Deployment> {
        self.program.deployed.as_ref().map(|(_, deployment)| deployment)
    }

    /// Returns the step of a node that has not been admitted since the last deploy.
    pub fn switch_step(&self, node: NodeNumber) -> Option<SwitchStep> {
        self.program.switch.get(&node).copied()
    }

    /// Returns whether all nodes have reached a step.
    pub fn all_have_reached(&self, step: SwitchStep) -> bool {
        self.program.switch.values().all(|reached| *reached >= step)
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
        if !self.settings.deploy {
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
        let is_other = self.deployed_id_for(member).is_some_and(|id| !member.types.contains_key(&source_text(&id).0));
        match self.deployed_revision().filter(|_| is_other).and_then(|number| self.source(number)) {
            Some(source) => Err(Refused::NotDeployed(Box::new(source))),
            None => Ok(()),
        }
    }

    /// Lets each node run its own source file again.
    pub(in crate::state) fn end_deployment(&mut self) -> Result<(), Refused> {
        if self.is_switching() {
            return Err(Refused::Switching);
        }
        self.program.deployed = None;
        Ok(())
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
        self.program.deployed = Some((number, Deployment { id, rollback, types, plan }));
        self.add_revision(number, revision);
        let admitted: Vec<_> = self.nodes.keys().copied().filter(|node| self.switch_step(*node).is_none()).collect();
        for node in admitted {
            let step = if self.devices_of(node).next().is_some() { SwitchStep::Serving } else { SwitchStep::Dead };
            self.program.switch.insert(node, step);
        }
        self.complete_switch();
        Ok(Outcome::Done)
    }

    /// Returns whether no node can have started the revision yet, because all wait for the node that has found the problem.
    pub fn may_retract(&self, retraction: &Retraction) -> bool {
        self.deployed_revision() == Some(retraction.revision) && self.awaits_stop_of(retraction.node)
    }

    /// Replaces the deployed revision by the previous text, as a rollback does. The nodes keep their steps.
    pub(in crate::state) fn retract(&mut self, retraction: Retraction) -> Outcome {
        if let Some(id) = self.deployment().map(|deployment| deployment.id).filter(|_| self.may_retract(&retraction)) {
            let Retraction { previous, types, refusal, .. } = retraction;
            let number = self.newest_revision().saturating_add(1);
            let plan = [&RETRACTED[..], refusal.as_bytes()].concat();
            self.program.deployed = Some((number, Deployment { id, rollback: Some(number), types, plan }));
            self.add_revision(number, previous);
        }
        Outcome::Done
    }

    /// Records a step of a node that takes part in a switch. Steps never go back.
    pub(in crate::state) fn advance_switch(&mut self, node: NodeNumber, step: SwitchStep) {
        let was_awaited = self.awaits_stop_of(node);
        if self.switch_step(node).is_some_and(|before| before < step) {
            self.program.switch.insert(node, step);
        }
        if was_awaited {
            self.complete_switch();
        }
    }

    /// Forgets the step of a node that was removed.
    pub(in crate::state) fn leave_switch(&mut self, node: NodeNumber) {
        self.advance_switch(node, SwitchStep::Dead);
        self.program.switch.remove(&node);
    }

    /// Records that a node has been admitted, and so runs the deployed revision if there is one.
    pub(in crate::state) fn admit_to_deployment(&mut self, node: NodeNumber) {
        assert!(!self.is_switching(), "a node is admitted only after all nodes have left the previous revision");
        self.program.switch.remove(&node);
        if let Some(revision) = self.deployed_revision() {
            self.program.runs.insert(node, revision);
        }
    }

    /// Once all nodes have stopped, gives every member the types that it will start with. Otherwise the types of a dead node could
    /// keep the others from being admitted, or from taking over its devices.
    fn complete_switch(&mut self) {
        if self.is_switching() {
            return;
        }
        let Some((revision, deployment)) = &self.program.deployed else { return };
        self.program.runs = self.nodes.keys().map(|node| (*node, *revision)).collect();
        for member in self.nodes.values_mut() {
            member.types.clone_from(&deployment.types.types);
            member.committed.clone_from(&deployment.types.committed);
        }
    }
}
