//! The tenants that share a cluster, and their quotas.
//!
//! They lie among the [tokens](State::tokens), as revoked certificates do, so that the state is encoded as in earlier versions: behind a
//! prefix byte the tenant's number, the field, and the name of the tenant, where that is the field.

use ringhold_kernels::tenant::TENANTS_MAX;
use ringhold_wire::tls::{DEFAULT_TENANT, check_tenant};

use super::tokens::REVOKED;
use super::{Outcome, Quota, Refused, State};

/// The first version in which a cluster has tenants: an earlier release would let them use each other's actors.
pub const TENANTS_SINCE: u16 = 2;

pub(super) const TENANT: u8 = 0xfe;
const NAME: u8 = 0;
const ACTORS: u8 = 1;
const MEMORY: u8 = 2;
const MESSAGES: u8 = 3;

/// A tenant other than the default one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tenant {
    /// From 1; never reused.
    pub number: u8,
    pub name: String,
    pub quota: Quota,
}

impl State {
    /// Returns the tenants, by number.
    pub fn tenants(&self) -> Vec<Tenant> {
        let mut tenants: Vec<Tenant> = Vec::new();
        for (key, value) in self.tokens.range(vec![TENANT]..vec![REVOKED]) {
            let [_, number, field, name @ ..] = &key[..] else { continue };
            if *field == NAME {
                let name = String::from_utf8_lossy(name).into_owned();
                tenants.push(Tenant { number: *number, name, quota: Quota::default() });
            }
            // The name comes first.
            let Some(tenant) = tenants.last_mut() else { continue };
            match *field {
                ACTORS => tenant.quota.actors = Some(*value),
                MEMORY => tenant.quota.memory_bytes = Some(*value),
                MESSAGES => tenant.quota.messages_per_s = Some(*value),
                _ => {}
            }
        }
        tenants
    }

    /// Returns the number of the tenant that a certificate names; the default one's is 0. A cluster without tenants treats all clients
    /// alike.
    ///
    /// # Errors
    /// The cluster has tenants, and this is none of them.
    pub fn tenant_number(&self, name: &str) -> Result<u8, String> {
        let tenants = self.tenants();
        match tenants.iter().find(|tenant| tenant.name == name) {
            Some(tenant) => Ok(tenant.number),
            None if name == DEFAULT_TENANT || tenants.is_empty() => Ok(0),
            None => Err(format!("the cluster has no tenant `{name}`: `ringhold cluster tenant {name}` adds it")),
        }
    }

    /// Adds a tenant, or gives it another quota.
    pub(super) fn set_tenant(&mut self, name: &str, quota: Quota) -> Result<Outcome, Refused> {
        if name == DEFAULT_TENANT {
            return Err(Refused::BadTenant(format!(
                "`{DEFAULT_TENANT}` has no quotas: it is everybody without a tenant"
            )));
        }
        check_tenant(name).map_err(Refused::BadTenant)?;
        let tenants = self.tenants();
        let next = tenants.last().map_or(1, |last| last.number + 1);
        let number = tenants.iter().find(|tenant| tenant.name == name).map_or(next, |tenant| tenant.number);
        if usize::from(number) >= TENANTS_MAX {
            let what = "the tenants of a cluster, the default one included,".into();
            return Err(Refused::TooMany { what, count: u64::from(number) + 1, most: TENANTS_MAX as u64 });
        }
        self.tokens.insert([&[TENANT, number, NAME], name.as_bytes()].concat(), 0);
        for (field, limit) in [(ACTORS, quota.actors), (MEMORY, quota.memory_bytes), (MESSAGES, quota.messages_per_s)] {
            let key = vec![TENANT, number, field];
            match limit {
                Some(limit) => drop(self.tokens.insert(key, limit)),
                None => drop(self.tokens.remove(&key)),
            }
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Cluster, Command, State};
    use super::*;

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
        assert_eq!(State::default().tenant_number("pub"), Ok(0));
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
