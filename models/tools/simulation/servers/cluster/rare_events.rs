//! The events that some run of a protocol must meet. A simulation in which one of them never
//! happens has not tested what it claims to test.

use quorate_server::settings::profile::MemberChanges;

use super::Tally;
use super::commands::{Repertoire, Verb};
use super::schedule::Damage;
use super::subject::Subject;

const OF_ALL_BUILT_IN: [&str; 19] = [
    "connections borrowed from a pool",
    "commands pipelined",
    "calls of unknown outcome",
    "datagrams cut off",
    "datagrams on slow links",
    "power cuts",
    "power cuts in a flush",
    "bytes lost in power cuts",
    "torn journal ends",
    "kills",
    "pauses",
    "pauses with clocks",
    "clocks set",
    "disk failures",
    "snapshots of journals",
    "failovers",
    "lasting cuts",
    "cleanups",
    "steady loads",
];

/// Enters the events into `tally` as expected. Nothing is known of a protocol of your own, which
/// may for example never write to its disk.
pub(super) fn expect(tally: &mut Tally, protocol: &Subject, repertoire: &Repertoire) {
    if protocol.built_in().is_none() {
        return;
    }
    let particular = protocol.promises().rare_events;
    let damages = Damage::ALL.map(Damage::name);
    for event in OF_ALL_BUILT_IN.iter().chain(particular).chain(&damages) {
        tally.expect(event);
    }
    let forms = || repertoire.0.iter().flat_map(|(_, forms)| forms);
    for form in forms() {
        tally.expect(&format!("command {form}"));
        if form.verb == Verb::Swap {
            tally.expect("conditions that were false");
        }
    }
    let profile = protocol.profile();
    if forms().any(|form| form.has_id) {
        tally.expect("retries answered");
    }
    if profile.member_changes != MemberChanges::Never {
        tally.expect("commands of operators");
    }
    if profile.has_keyspace() {
        tally.expect("keys seen to expire");
        tally.expect("transactions executed");
        tally.expect("transactions whose watch had ended");
    }
}
