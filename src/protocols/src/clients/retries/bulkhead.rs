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

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_bulkhead_keeps_each_share(
            all in vec((any::<bool>(), 0_u32..3), 0..60), share in 0_u32..4,
        ) {
            let mut bulkhead = Bulkhead::default();
            let mut held = [0_u32; 3];
            for (admits, tenant) in all {
                let place = usize::try_from(tenant).unwrap();
                if admits {
                    let admitted = bulkhead.admit(Tenant(tenant), share);
                    prop_assert_eq!(admitted, held[place] < share);
                    held[place] += u32::from(admitted);
                } else {
                    bulkhead.release(Tenant(tenant));
                    held[place] = held[place].saturating_sub(1);
                }
                prop_assert_eq!(bulkhead.held(Tenant(tenant)), held[place]);
                prop_assert_eq!(bulkhead.total(), held.iter().sum::<u32>());
            }
        }
    }
}
