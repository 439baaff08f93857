//! A release that edits the types of a state machine, and keeps its version.

use std::collections::BTreeSet;

use pollster::block_on;
use quorate_machine::state;
use quorate_protocols::consensus::raft::StateMachine;
use quorate_server::command::Handle;

use super::{Numbers, cluster, execute, request_id, start};
use crate::members::eventually;

state! {
    /// The next release of [`Numbers`]. Its equal states have other bytes.
    #[derive(Default)]
    struct Edited {
        #[serde(default)]
        order: Order,
        #[serde(alias = "set")]
        numbers: BTreeSet<u64>,
        notes: BTreeSet<super::Note>,
    }
    #[derive(Default)] enum Order { #[default] Ascending, Descending }
    enum Command { Remove(u64), Count, #[serde(alias = "Put")] Insert(u64), PutAnything }
}

impl StateMachine for Edited {
    type Command = Command;
    type Reply = u64;

    fn apply(&mut self, command: Command) -> u64 {
        match command {
            Command::Remove(number) => _ = self.numbers.remove(&number),
            Command::Insert(number) => _ = self.numbers.insert(number),
            Command::PutAnything => _ = self.numbers.insert(fastrand::u64(..)),
            Command::Count => {}
        }
        self.numbers.len() as u64
    }
}

/// The members take snapshots at different entries, so each replays another part of the log with
/// the new program. They must still agree, also while both programs run.
#[test]
fn members_restart_one_by_one_with_edited_types_and_neither_differ_nor_repeat_a_command() {
    let (_directory, mut settings) = cluster();
    for (settings, entries) in settings.iter_mut().zip([5, 7, 1_000]) {
        settings.snapshot_entries = Some(entries);
    }
    let mut old: Vec<Handle<Numbers>> = settings.iter().map(start).collect();
    let first_id = request_id(&old[0]);
    eventually("the first reply", || {
        block_on(old[0].call_once(first_id, &super::Command::Put(0))) == Ok(1)
    });
    let mut new: Vec<Handle<Edited>> = Vec::new();
    let mut count = 1;
    for settings in &settings {
        for _ in 0..10 {
            count += 1;
            assert_eq!(execute(&old[0], &super::Command::Put(count)), count);
        }
        old.remove(0).shutdown().unwrap();
        new.push(start(settings));
        assert_eq!(execute(new.last().unwrap(), &Command::Count), count);
    }
    for member in &new {
        eventually("the first reply again", || {
            block_on(member.call_once(first_id, &Command::Insert(0))) == Ok(1)
        });
        count -= 1;
        assert_eq!(execute(member, &Command::Remove(count)), count);
    }
    let differing = |member: &Handle<Edited>| block_on(member.status()).differing.unwrap();
    // Members report ten times a second, so this is time for many comparisons.
    std::thread::sleep(std::time::Duration::from_millis(500));
    assert!(new.iter().all(|member| differing(member).is_empty()));

    // They do compare their states, although each has begun to hash at another command.
    execute(&new[0], &Command::PutAnything);
    eventually("a member's notice", || !differing(&new[0]).is_empty());
}
