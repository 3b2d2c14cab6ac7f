//! Tenants share a cluster, and each has separate actors.
//!
//! An actor's type id encodes its tenant: inside the cluster, it is the type's id combined with the tenant's mark. So two
//! tenants' actors with the same type and key are distinct everywhere, and messages need no further field. Clients and handlers
//! never see this, and use unmarked ids. The node adds the mark of the client's tenant, and a worker adds that of the sending
//! actor. The default tenant has no mark.

use crate::id::TypeId;

/// A tenant's number in its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tenant(pub u8);

/// The maximum number of tenants in a cluster, including the default one.
pub const TENANTS_MAX: usize = 63;

/// A tenant's mark is its number times this constant, which is odd so that all marks differ. Ring kernels use the same constant.
pub const MARK: u32 = 0x9e37_79b1;

impl Tenant {
    /// The tenant of clients whose certificate names none.
    pub const DEFAULT: Tenant = Tenant(0);

    /// Iterates over all possible tenants, starting with the default one.
    pub fn all() -> impl Iterator<Item = Tenant> {
        (0..TENANTS_MAX as u8).map(Tenant)
    }
}

/// `MARK` times this is 1.
const INVERSE: u32 = {
    let mut inverse = MARK;
    let mut step = 0;
    while step < 4 {
        inverse = inverse.wrapping_mul(2u32.wrapping_sub(MARK.wrapping_mul(inverse)));
        step += 1;
    }
    inverse
};
const _: () = assert!(MARK.wrapping_mul(INVERSE) == 1);

impl TypeId {
    /// Returns whether `id` is this type's id for some tenant.
    #[inline]
    pub const fn is_type_of(self, id: TypeId) -> bool {
        self.tenant_of(id).is_some()
    }

    /// Returns the tenant for which `id` is this type's id.
    #[inline]
    pub const fn tenant_of(self, id: TypeId) -> Option<Tenant> {
        let number = (self.0 ^ id.0).wrapping_mul(INVERSE);
        if (number as usize) < TENANTS_MAX { Some(Tenant(number as u8)) } else { None }
    }

    /// Returns the type's id for a tenant's actors. Applied to such an id, it returns the type's own id.
    #[must_use]
    pub const fn of_tenant(self, Tenant(number): Tenant) -> TypeId {
        TypeId(self.0 ^ (number as u32).wrapping_mul(MARK))
    }
}
