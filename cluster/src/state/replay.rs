//! The rules of earlier versions of the state, under which old entries of the Raft log are replayed.
//!
//! A node applies its log again at every start, and a small cluster may never have taken a snapshot. Each entry must have the effect
//! that it had when it was written. Without these rules, a replay would give an old cluster the defaults of a new one.
//!
//! After an upgrade, [`State::version`] stays old until the last member has been admitted again or removed.

use ringhold_actor::edition;

use super::stored::old_loss;
use super::{Command, Member, Refused, State, sha256_of, source_id};

/// A member may take over the address of another member, which has moved or is gone.
pub(super) const ADDRESSES_PASS_ON: u16 = 2;
/// Nodes may have different versions of an actor type, provided that one can migrate the other's actors.
pub(super) const TYPES_CHANGE: u16 = 2;
/// Tenants can be removed.
const TENANT_REMOVAL: u16 = 3;
/// The setting `rebalance` exists, and is `auto` in a new cluster.
pub(super) const REBALANCING: u16 = 3;
/// The setting `min_copies` exists, a new cluster has replicas, and a device's former node stays in sync after a failover.
pub(super) const COPIES: u16 = 4;
/// The settings for idempotency keys exist.
const IDEMPOTENCY: u16 = 5;
/// The settings for dead letters, events and deploys exist, and a new cluster allows deploys.
pub(super) const DEPLOYS: u16 = 6;
/// The list of consumers takes its version from the clock.
pub(super) const DATED_CONSUMERS: u16 = 7;
/// A text that an earlier version has stored gets a note on its arithmetic, which changes its hash.
const NOTED_TEXTS: u16 = 7;

impl State {
    /// Returns the [`State::deployed_id`] as the release of this member computes it.
    pub(super) fn deployed_id_for(&self, member: &Member) -> Option<String> {
        if member.versions.1 >= NOTED_TEXTS {
            return self.deployed_id();
        }
        let source = self.source(self.deployed_revision()?)?;
        Some(source_id(&sha256_of(edition::without_note(&source.text)), &source.lineage))
    }

    /// Returns whether the rules of this version apply.
    pub(super) fn has_reached(&self, version: u16) -> bool {
        self.version() >= Some(version)
    }

    /// Refuses a command that the cluster's version does not have.
    pub(super) fn check_version(&self, command: &Command) -> Result<(), Refused> {
        if first_version(command).is_none_or(|version| self.has_reached(version)) {
            return Ok(());
        }
        Err(match command {
            Command::Set { name, .. } => Refused::NoSuchSetting(name.clone()),
            _ => Refused::BadTenant("no tenant can be removed until all nodes have started since the upgrade".into()),
        })
    }

    /// Returns the members that must start, or be removed, before the cluster accepts this command.
    pub fn not_upgraded(&self, command: &Command) -> impl Iterator<Item = &Member> {
        let needed = first_version(command);
        self.nodes.values().filter(move |member| Some(member.versions.1) < needed)
    }
}

/// Translates the commands with which versions up to 6 recorded a loss or a source text.
pub(super) fn present_form(mut command: Command) -> Command {
    match &mut command {
        Command::UseToken { serial, .. } => return old_loss(serial).map_or(command, Command::AcceptLoss),
        Command::RunProgram { revision, .. } => revision.keep_meaning(),
        Command::Activate(activation) => activation.revision.keep_meaning(),
        _ => {}
    }
    command
}

/// Returns the first version that accepts a command, or `None` if every version does.
fn first_version(command: &Command) -> Option<u16> {
    match command {
        Command::Set { name, .. } => match name.as_str() {
            "rebalance" => Some(REBALANCING),
            "min_copies" => Some(COPIES),
            "idempotency_retention" | "idempotency_bytes" => Some(IDEMPOTENCY),
            "dead_letter_bytes" | "event_bytes" | "event_retention" | "deploy" => Some(DEPLOYS),
            _ => None,
        },
        Command::RemoveTenant { .. } | Command::RemoveTenantAt { .. } | Command::LimitTenant { .. } => {
            Some(TENANT_REMOVAL)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use ringhold_wire::tls::Permission;
    use serde::de::DeserializeOwned;
    use serde::de::value::{Error, StrDeserializer};

    use super::*;
    use crate::state::ConsumerChange;
    use crate::state::tests::{admit, admit_current, founded};

    /// Returns the names of an enum's variants, in the order of their encodings.
    fn variants<T: DeserializeOwned + std::fmt::Debug>() -> String {
        // The error lists them: "unknown variant `?`, expected one of `A`, `B`".
        let error = T::deserialize(StrDeserializer::<Error>::new("?")).unwrap_err().to_string();
        error.split('`').skip(3).step_by(2).collect::<Vec<_>>().join(" ")
    }

    /// New variants go to the end.
    #[test]
    fn the_enums_in_log_entries_keep_the_positions_of_their_variants() {
        let commands = "Found Admit Drain Remove Move Set Replicate InSync GiveUp UseToken Retire Restore Ended Lose Revoke SetTenant \
                        RemoveTenant LimitTenant ClaimBackup ReleaseBackup RecordTokens RunProgram Activate Switch Consumer \
                        AcceptLoss";
        for (found, stored) in [
            (variants::<Command>(), commands),
            (variants::<ConsumerChange>(), "Open Ready Delete"),
            (variants::<crate::state::SwitchStep>(), "Serving Holding Stopped Dead"),
            (variants::<Permission>(), "observe use operate"),
        ] {
            assert!(found.starts_with(stored), "{found}");
        }
    }

    #[test]
    fn a_newer_setting_waits_for_the_members_that_have_not_started_since_the_upgrade() {
        let mut state = founded();
        admit(&mut state, 1, &["a"]).unwrap();
        admit(&mut state, 2, &["a"]).unwrap();
        let set = |name: &str, value: &str| Command::Set { name: name.into(), value: value.into() };
        admit_current(&mut state, 1);
        assert!(state.not_upgraded(&set("deploy", "on")).eq([&state.nodes[&2]]));
        assert_eq!(state.apply(set("deploy", "on")), Err(Refused::NoSuchSetting("deploy".into())));
        assert_eq!(state.not_upgraded(&set("replication_factor", "2")).count(), 0);
        admit_current(&mut state, 2);
        assert!(!state.settings.deploy, "an upgraded cluster keeps its settings");
        state.apply(set("deploy", "on")).unwrap();
    }
}
