//! The tenants that share a cluster, and their quotas.
//!
//! A removed tenant leaves a tombstone with its number and name. Checkpoints and messages identify an actor's tenant
//! only by number, so a number must never be reused. Certificates identify a tenant by name, so the tombstone also has the time of
//! the removal.

use ringhold_actor::tenant::TENANTS_MAX;
use ringhold_wire::tls::{DEFAULT_TENANT, Principal, check_tenant, unhex, utc};
use serde::{Deserialize, Serialize};

use super::{Outcome, Quota, Refused, State};

/// A tenant other than the default one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenant {
    /// Starts at 1, and is never reused.
    pub number: u8,
    pub name: String,
    pub quota: Quota,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tombstone {
    pub name: String,
    /// In microseconds since the Unix epoch; 0 if a version up to 6 has removed the tenant.
    pub removed_us: u64,
}

impl State {
    /// Returns the tenants, by number.
    pub fn tenants(&self) -> Vec<Tenant> {
        self.tenants.values().cloned().collect()
    }

    /// Returns the removed tenants, ordered by number. Their quota is zero actors.
    pub fn removed_tenants(&self) -> Vec<Tenant> {
        let quota = Quota { actors: Some(0), ..Quota::default() };
        self.removed_tenants
            .iter()
            .map(|(number, removed)| Tenant { number: *number, name: removed.name.clone(), quota })
            .collect()
    }

    /// Returns the highest number that a tenant has or had; 0 if the cluster never had one.
    fn last_tenant(&self) -> u8 {
        self.tenants.keys().chain(self.removed_tenants.keys()).copied().max().unwrap_or(0)
    }

    /// Returns the number of the tenant with this name. The default tenant's number is 0.
    ///
    /// # Errors
    /// If there is no such tenant.
    pub fn tenant_number(&self, name: &str) -> Result<u8, String> {
        match self.tenants.values().find(|tenant| tenant.name == name) {
            Some(tenant) => Ok(tenant.number),
            None if name == DEFAULT_TENANT => Ok(0),
            None if self.removed_us(name).is_some() => Err(format!("the tenant `{name}` was removed from the cluster")),
            None => Err(format!("the cluster has no tenant `{name}`: `ringhold cluster tenant {name}` adds it")),
        }
    }

    /// Returns the number of the tenant that a certificate belongs to.
    ///
    /// # Errors
    /// If that tenant does not exist, even if a later one has its name.
    pub fn tenant_of(&self, client: &Principal) -> Result<u8, String> {
        let name = &client.grant.tenant;
        let number = self.tenant_number(name)?;
        match self.removed_us(name).filter(|removed_us| client.issued_us < *removed_us) {
            None => Ok(number),
            Some(removed_us) => Err(format!(
                "it was issued for an earlier tenant `{name}`, which was removed at {}: issue a new one",
                utc(removed_us / 1_000_000)
            )),
        }
    }

    /// Returns when a tenant with this name was last removed.
    fn removed_us(&self, name: &str) -> Option<u64> {
        self.removed_tenants.values().filter(|removed| removed.name == name).map(|removed| removed.removed_us).max()
    }

    /// Adds a tenant, or changes its quota.
    pub(super) fn set_tenant(&mut self, name: &str, quota: Quota) -> Result<Outcome, Refused> {
        if name == DEFAULT_TENANT {
            return Err(Refused::BadTenant(format!(
                "`{DEFAULT_TENANT}` has no quotas: it is everybody without a tenant"
            )));
        }
        check_tenant(name).map_err(Refused::BadTenant)?;
        let next = self.last_tenant() + 1;
        let number = self.tenants.values().find(|tenant| tenant.name == name).map_or(next, |tenant| tenant.number);
        if usize::from(number) >= TENANTS_MAX {
            let what = "the tenants of a cluster, the default one and removed ones included,".into();
            return Err(Refused::TooMany { what, count: u64::from(number) + 1, most: TENANTS_MAX as u64 });
        }
        self.tenants.insert(number, Tenant { number, name: name.into(), quota });
        Ok(Outcome::Done)
    }

    /// Replaces a tenant with its tombstone. The state does not track actors, so the proposer verifies that the tenant
    /// has none while its quota is zero. That check is valid only if the quota is still zero.
    pub(super) fn remove_tenant(&mut self, number: u8, now_us: u64) -> Result<Outcome, Refused> {
        if self.removed_tenants.contains_key(&number) {
            return Ok(Outcome::Done);
        }
        let Tenant { name, quota, .. } = self.tenant_to_remove(number)?;
        if quota.actors != Some(0) {
            let why = format!("the quota of tenant `{name}` was changed while it was being removed: try again");
            return Err(Refused::BadTenant(why));
        }
        self.remove_consumers(|consumer| consumer.opening.tenant == number);
        self.tenants.remove(&number);
        // Its tokens are refused anyway, but must not be listed as valid. Versions up to 6 left them alone.
        let tokens = self.access_tokens.values().filter(|token| now_us > 0 && token.grant.tenant == name);
        self.revoked.extend(tokens.filter_map(|token| Some((unhex(&token.serial)?, token.expires_s))));
        self.removed_tenants.insert(number, Tombstone { name, removed_us: now_us });
        Ok(Outcome::Done)
    }

    /// Sets a tenant's actor quota: to zero before its removal, or back to the previous value if the removal failed.
    pub(super) fn limit_tenant(&mut self, number: u8, actors: Option<u64>) -> Result<Outcome, Refused> {
        let Tenant { name, quota, .. } = self.tenant_to_remove(number)?;
        self.set_tenant(&name, Quota { actors, ..quota })
    }

    fn tenant_to_remove(&self, number: u8) -> Result<Tenant, Refused> {
        let tenant = self.tenants.get(&number).cloned();
        tenant.ok_or_else(|| Refused::BadTenant("the cluster does not have this tenant any more".into()))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Admission, Cluster, Command, Member, State, sample};
    use super::*;

    /// Returns a cluster of one node that reads versions up to `newest`, with the tenant `shop`.
    fn with_shop(newest: u16, actors: Option<u64>) -> State {
        let admission = sample::admission(Member { versions: (1, newest), ..sample::member(1) }, true);
        let mut state = sample::founded(4);
        state.apply(Command::Admit(Admission { devices: Vec::new(), ..admission })).unwrap();
        state.apply(Command::SetTenant { name: "shop".into(), quota: Quota { actors, ..Quota::default() } }).unwrap();
        state
    }

    #[test]
    fn a_tenant_is_removed_only_if_it_can_create_no_actors_and_all_nodes_know_how() {
        for (newest, actors, number) in
            [(2, Some(0), 1), (3, None, 1), (3, Some(1), 1), (3, Some(0), 2), (3, Some(0), 0)]
        {
            let mut state = with_shop(newest, actors);
            assert!(matches!(state.apply(Command::RemoveTenant { number }), Err(Refused::BadTenant(_))));
            assert_eq!(state, with_shop(newest, actors));
        }
    }

    #[test]
    fn a_removed_tenant_is_refused_and_its_number_is_not_reused_even_after_a_restore() {
        let mut state = with_shop(3, None);
        state.apply(Command::LimitTenant { number: 1, actors: Some(0) }).unwrap();
        state.apply(Command::RemoveTenant { number: 1 }).unwrap();
        state.apply(Command::LimitTenant { number: 1, actors: None }).unwrap_err();
        state.apply(Command::UseToken { serial: vec![6], expires_s: 10_000_050, now_s: 10_000_000 }).unwrap();
        let restored = state.clone().for_new_cluster(Cluster { id: [1; 16], name: "new".into() });
        let mut restored = State::from_bytes(&restored.to_bytes().unwrap()).unwrap();
        for state in [&mut state, &mut restored] {
            assert_eq!((state.tenants(), state.tenant_number(DEFAULT_TENANT)), (Vec::new(), Ok(0)));
            assert!(state.tenant_number("shop").unwrap_err().contains("was removed"));
            assert!(state.tenant_number("bank").unwrap_err().contains("has no tenant"));
            state.apply(Command::SetTenant { name: "shop".into(), quota: Quota::default() }).unwrap();
            assert_eq!(state.tenants(), [Tenant { number: 2, name: "shop".into(), quota: Quota::default() }]);
        }
        state.apply(Command::RemoveTenant { number: 1 }).unwrap();
        assert_eq!(state.tenant_number("shop"), Ok(2), "a repeated removal leaves the new tenant alone");
    }

    #[test]
    fn tenants_keep_their_numbers_and_outlive_tokens_and_restores() {
        let mut state = State::default();
        let quota = |actors| Quota { actors, memory_bytes: Some(1 << 30), messages_per_s: None };
        let mut set = |name: &str, quota| state.apply(Command::SetTenant { name: name.into(), quota });
        set("shop", quota(Some(5))).unwrap();
        set("bank", Quota::default()).unwrap();
        set("shop", quota(None)).unwrap();
        for wrong in ["default", "a b", ""] {
            assert!(matches!(set(wrong, Quota::default()), Err(Refused::BadTenant(_))), "{wrong}");
        }
        state.apply(Command::UseToken { serial: vec![5], expires_s: 50, now_s: 1 }).unwrap();
        state.apply(Command::Revoke { serial: vec![9], expires_s: 50, now_s: 1 }).unwrap();
        state.apply(Command::UseToken { serial: vec![6], expires_s: 10_000_050, now_s: 10_000_000 }).unwrap();
        let expected = vec![
            Tenant { number: 1, name: "shop".into(), quota: quota(None) },
            Tenant { number: 2, name: "bank".into(), quota: Quota::default() },
        ];
        assert_eq!((state.tenants(), state.revoked().count()), (expected.clone(), 1));
        assert_eq!((state.tenant_number("bank"), state.tenant_number(DEFAULT_TENANT)), (Ok(2), Ok(0)));
        assert!(state.tenant_number("pub").is_err());
        assert!(State::default().tenant_number("pub").is_err());
        let restored = state.for_new_cluster(Cluster { id: [1; 16], name: "new".into() });
        assert_eq!(State::from_bytes(&restored.to_bytes().unwrap()).unwrap().tenants(), expected);
        let mut state = restored;
        let mut added = 2;
        while state.apply(Command::SetTenant { name: format!("t{added}"), quota: Quota::default() }).is_ok() {
            added += 1;
        }
        assert_eq!(added, TENANTS_MAX - 1);
    }
}
