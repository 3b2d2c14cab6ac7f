//! Counts memory for quotas.

use std::collections::BTreeMap;

use ringhold_actor::tenant::Tenant;

/// The memory of each tenant's records of one kind. Tenants without records have no entry.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct TenantBytes(BTreeMap<Tenant, u64>);

impl TenantBytes {
    pub fn of(&self, tenant: Tenant) -> u64 {
        self.0.get(&tenant).copied().unwrap_or(0)
    }

    /// Returns the bytes of the tenant that has the most.
    #[inline]
    pub fn largest(&self) -> u64 {
        self.0.values().max().copied().unwrap_or(0)
    }

    /// Returns the tenants that have more than `bytes_max`, with their bytes.
    pub fn above(&self, bytes_max: u64) -> impl Iterator<Item = (Tenant, u64)> {
        self.0.iter().filter(move |(_, bytes)| **bytes > bytes_max).map(|(tenant, bytes)| (*tenant, *bytes))
    }

    pub fn has_any(&self, tenants: &[Tenant]) -> bool {
        tenants.iter().any(|tenant| self.0.contains_key(tenant))
    }

    pub fn add(&mut self, tenant: Tenant, bytes: u64) {
        *self.0.entry(tenant).or_default() += bytes;
    }

    pub fn remove(&mut self, tenant: Tenant, bytes: u64) {
        match self.of(tenant).checked_sub(bytes).expect("only added bytes are removed") {
            0 => self.0.remove(&tenant),
            left => self.0.insert(tenant, left),
        };
    }
}
