//! The bulkhead: a bounded number of calls in progress for each tenant.

use serde::{Deserialize, Serialize};

use quorate_machine::Map;

/// One of the users that share a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Tenant(pub u32);

/// The calls in progress, by tenant (Nygard, *Release It!*, 2007). Each tenant has a share of its
/// own, so that a slow or busy tenant does not block the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Bulkhead {
    held: Map<Tenant, u32>,
}

impl Bulkhead {
    /// Admits a call and returns true, unless the tenant already has `share` calls in progress.
    /// Each admitted call must be ended by exactly one [`Bulkhead::release`], whatever its outcome.
    pub fn admit(&mut self, tenant: Tenant, share: u32) -> bool {
        let held = self.held(tenant);
        if held >= share {
            return false;
        }
        self.held.insert(tenant, held + 1);
        true
    }

    /// Ends one of the tenant's calls, which makes room for another.
    pub fn release(&mut self, tenant: Tenant) {
        match self.held(tenant).saturating_sub(1) {
            0 => {
                self.held.remove(&tenant);
            }
            held => {
                self.held.insert(tenant, held);
            }
        }
    }

    /// The number of calls that the tenant has in progress.
    pub fn held(&self, tenant: Tenant) -> u32 {
        self.held.get(&tenant).copied().unwrap_or(0)
    }

    /// The number of calls that all tenants together have in progress.
    pub fn total(&self) -> u32 {
        self.held.values().sum()
    }
}
