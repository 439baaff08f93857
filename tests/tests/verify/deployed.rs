//! Full Raft: every pair of its features is triggered in one run of three members.

use libtest_mimic::Trial;
use quorate_workspace_tests::registry::raft_features::{Situation, situations};

use super::progress::trial;

pub(super) fn test() -> Trial {
    trial("raft::the models trigger every pair of features", || {
        for Situation { property, models } in situations() {
            if models.is_empty() {
                let mistake = format!("no deployed model of three members shows that {property}");
                return Err(mistake.into());
            }
        }
        Ok(())
    })
}
