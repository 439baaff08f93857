//! Mistakes in the epidemic algorithms, each with the property that it must break. Most are
//! shortcuts that the paper warns against.

use quorate_checker::prefix::N0;
use quorate_checker::prelude::*;
use quorate_machine::Coins;
use quorate_machine::protocol::Numbered;
use quorate_papers::epidemics::{Call, Message, Timer, ValueOf};

use super::properties::{
    CONVERGE, CONVERGE_WHILE_PARTITION, DIE_OUT, NEVER_RETURNS, STAYS,
    converging_despite_partitions, model,
};
use super::{by_rumors, conflict, deletion, one_update, overwrite, parts};

pub(super) fn add(suite: &mut Suite) {
    of_spreading(suite);
    of_deletions(suite);
    of_timestamps(suite);
    of_disks(suite);
}

fn of_spreading(suite: &mut Suite) {
    let mut table = suite.table(model);
    let partitioned = |sites| one_update(sites).partitions(Partition::all(sites as u64), 1);
    table
        .bug(
            "rumors-alone",
            "without anti-entropy, a rumor that dies out leaves a residue (§1.4)",
        )
        .changes("on_timer")
        .on_timer(|_, timer| Handling::ignore_if(*timer == Timer::AntiEntropy))
        .breaks(CONVERGE, one_update(3))
        .with(by_rumors);
    table
        .bug(
            "fixed-partner",
            "a site always contacts the first of the others, instead of a random one",
        )
        .changes("some_other_site")
        .on_timer(|site, timer| {
            let mut loaded = Coins::given(&[0]).outbox();
            site.machine
                .on_timer(site.state, timer.clone(), &mut loaded);
            site.output(loaded.drain().collect());
            Handling::Ignore
        })
        .breaks(CONVERGE_WHILE_PARTITION, partitioned(3))
        .with(converging_despite_partitions)
        .long();
    table
        .bug(
            "first-part-only",
            "anti-entropy sends only as much of the database as one message holds",
        )
        .changes("on_taken")
        .on_message(|_, _, message| Handling::ignore_if(matches!(message, Message::Taken(_))))
        .breaks(CONVERGE, parts().crashes(1))
        .long();
    table
        .bug("no-feedback", "a site never loses interest in a rumor")
        .changes("maybe_lose_interest")
        .on_message(|_, _, message| {
            Handling::ignore_if(matches!(message, Message::AlreadyKnown(..)))
        })
        .breaks(DIE_OUT, partitioned(2).crashes(1))
        .long();
}

fn of_deletions(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "no-death-certificate",
            "a deletion only removes the key, so an old copy resurrects it (§2)",
        )
        .changes("on_call")
        .after_step(|site| {
            let State { durable, volatile } = site.state;
            durable.retain(|_, entry| entry.v.is_some());
            volatile.hot.retain(|key| durable.contains_key(key));
        })
        .breaks(NEVER_RETURNS, deletion().crashes(2));
    table
        .bug(
            "certificate-discarded",
            "a death certificate is discarded as soon as it is no longer a hot rumor (§2)",
        )
        .changes("maybe_lose_interest")
        .after_step(|site| {
            let State { durable, volatile } = site.state;
            durable.retain(|key, entry| entry.v.is_some() || volatile.hot.contains(key));
        })
        .breaks(NEVER_RETURNS, deletion().crashes(2));
}

fn of_timestamps(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "last-arrival-wins",
            "a rumor replaces a site's entry whatever their timestamps",
        )
        .changes("hear_rumor")
        .on_message(|site, _, message| {
            if let Message::Rumor(key, entry) = message
                && site.state.durable.get(key) != Some(entry)
            {
                site.state.durable.remove(key);
            }
        })
        .breaks(NEVER_RETURNS, deletion().crashes(2));
    table
        .bug(
            "slow-clock",
            "an update gets an earlier timestamp than the entry that it replaces (§1.1)",
        )
        .changes("now")
        .on_call(|site, Numbered(_, call)| {
            // Without the old entry, the site takes the earliest timestamp that there is.
            if let Call::Update(key, _) = call {
                site.state.durable.remove(key);
            }
        })
        .breaks(NEVER_RETURNS, overwrite().crashes(1))
        .long();
    table
        .bug(
            "equal-timestamps",
            "timestamps are not globally unique (§1.1)",
        )
        .changes("now")
        .after_step(|site| {
            for (key, entry) in &site.state.durable.clone() {
                let mut entry = entry.clone();
                entry.t.site = N0;
                site.state.durable.insert(key.clone(), entry);
            }
        })
        .breaks(CONVERGE, conflict().crashes(1))
        .long();
}

fn of_disks(suite: &mut Suite) {
    let faulty = one_update(2).crashes(1).partitions(Partition::all(2), 1);
    suite
        .table(model)
        .bug(
            "database-in-memory",
            "a site restarts with an empty database, and relies on the others to fill it",
        )
        .changes("on_start")
        .before_boot(ValueOf::clear)
        .breaks(STAYS, faulty)
        .long();
}
