//! Models, properties and seeded bugs of [`quorate_protocols::clients::retries`].
//!
//! Clients send requests to a server through *callers*. Each caller has a circuit *breaker*, a
//! *budget* for retries, and a *bulkhead* that limits each tenant to a *share* of calls in
//! progress. The breaker's *generation* is a counter of its changes of state, by which it
//! recognises answers to outdated attempts.

use quorate_checker::refinement::REFINES;
use quorate_protocols::clients::retries::{Service, Tenant};

mod abstraction;
mod bugs;
mod history;
mod obsolete;
mod properties;
mod requests;
mod state_view;

pub use abstraction::{SPECIFICATION, refinement};

use crate::common::prelude::*;
use history::{Breaker, Reached};
use properties::{Model, declines, fills, model, reaching, under_partitions};
use requests::{Op, add};

/// The service, its models and its seeded bugs.
pub fn protocol() -> Suite {
    let summary = "at-most-once execution, and callers with retries, circuit breaker and bulkhead";
    let mut suite = Suite::named("retries", summary)
        .source("src/protocols/src/clients/retries.rs")
        .keywords(&[
            "idempotency",
            "exactly once",
            "at most once",
            "deduplication",
            "circuit breaker",
        ]);
    models(&mut suite);
    bugs::add(&mut suite);
    reductions(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

/// A call may have two attempts, and the budget pays for one retry.
fn one_retry(service: &mut Service) {
    service.retry.attempts_max = 2;
    service.retry.saved_percent_max = 100;
}

/// Initial savings pay for one retry, and two calls for another.
fn earned_retries(service: &mut Service) {
    service.retry.attempts_max = 3;
    service.retry.earned_percent = 50;
    service.retry.saved_percent_max = 100;
}

fn opens_after(failures: u32) -> impl Fn(&mut Service) {
    move |service| service.breaker.failures_max = failures
}

fn all_limits(service: &mut Service) {
    one_retry(service);
    service.retry.earned_percent = 50;
    service.breaker.failures_max = 2;
    service.share = 1;
}

/// As [`all_limits`], with periodic grants.
fn all_timers(service: &mut Service) {
    all_limits(service);
    service.retry.granted_percent = 100;
}

/// `count` nodes, of which the first is the server, and `clients` with one request each.
fn one_each(count: usize, clients: u64) -> Bounds<Service, Op> {
    (1..=clients).fold(nodes(count), |bounds, id| bounds.client([add(id, 1, 1)]))
}

/// Two clients use the same request id for different requests.
fn one_id(count: usize) -> Bounds<Service, Op> {
    let first = nodes(count).set(one_retry).client([add(1, 1, 5)]);
    first.client([add(1, 1, 7), add(1, 1, 5)])
}

/// The second request acknowledges the first, so that the server discards the first result. The
/// first request is then repeated.
fn collected(count: usize) -> Bounds<Service, Op> {
    let script = [add(1, 1, 5), add(1, 2, 7).acknowledging(2), add(1, 1, 5)];
    nodes(count).set(one_retry).client(script)
}

/// The second request is declined, because it would overflow the server's sum. After the third
/// request, a late copy of the second would no longer overflow.
fn too_much() -> Bounds<Service, Op> {
    let most = i64::MAX;
    let script = [add(1, 1, most), add(1, 2, most), add(1, 3, -most)];
    nodes(3).set(one_retry).client(script)
}

/// Two clients of one tenant, and one of another.
fn tenants() -> Bounds<Service, Op> {
    nodes(2)
        .set(|service: &mut Service| service.share = 1)
        .client([add(1, 1, 1), add(1, 2, 1)])
        .client([add(2, 1, 1)])
        .client([add(3, 1, 1).of(Tenant(1))])
}

/// A client repeats its call twice, and grants pay for that.
fn called_again() -> Bounds<Service, Op> {
    let first = add(1, 1, 1);
    nodes(2)
        .client([first, first.again(), first.again()])
        .client([add(2, 1, 1)])
        .set(|service: &mut Service| {
            service.retry.saved_percent_max = 100;
            service.retry.granted_percent = 100;
        })
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(|bounds| obsolete::dropped(model(bounds)));
    let shedding = || reaching("a call is shed", Reached::Shed);
    let probing = |model| {
        let model = reaching("a probe closes the breaker", Reached::Closed)(model);
        reaching("a probe fails", Reached::Reopened)(model)
    };
    let retrying_twice = |name: &'static str| {
        move |model: Model| {
            model.sometimes(observed(name), |seen| {
                let mut callers = seen.ghost.callers.values();
                callers.any(|caller| caller.retries == 2)
            })
        }
    };
    let answered_again = || {
        reaching(
            "a request that was done is answered again",
            Reached::Repeated,
        )
    };

    let first = add(1, 1, 5);
    let insisting = nodes(3).set(all_timers).client([first, first.again()]);
    table
        .holds("from-boot", insisting.crashes(1))
        .with(answered_again())
        .with(probing)
        .with(fills)
        .with(retrying_twice("a retry is paid for by what was granted"));
    let repeated = nodes(3).set(one_retry).client([first; 2]);
    table
        .holds("sessions", repeated.client([add(2, 1, 5)]).crashes(1))
        .with(answered_again())
        .for_playground();
    table.holds("id-conflict", one_id(3)).with(reaching(
        "a request is refused for its name",
        Reached::Conflict,
    ));
    table
        .holds("collected", collected(3))
        .about("the client repeats a request that it has acknowledged")
        .with(reaching("a result is no longer kept", Reached::Collected));
    table
        .holds("declined", too_much())
        .about("a request is not possible until the next one is executed")
        .with(declines);
    let two_each = nodes(2)
        .set(opens_after(1))
        .client([add(1, 1, 1), add(1, 2, 1)])
        .client([add(2, 1, 1), add(2, 2, 1)]);
    table.holds("breaker", two_each.clone()).with(probing);
    let two_probes = two_each.set(|service| service.breaker.probes_max = 2);
    table.holds("two-probes", two_probes).with(probing);
    table.holds("tenants", tenants()).with(shedding());
    table
        .holds("budget", one_each(2, 3).set(earned_retries))
        .with(retrying_twice("a retry is paid for by calls"));
    let unpaid = "a call is not tried again, for nothing could pay for it";
    table
        .holds("called-again", called_again())
        .with(fills)
        .with(retrying_twice("a retry is paid for by what was granted"))
        .with(reaching(unpaid, Reached::Unpaid));
    table
        .holds("permanent-partition", one_each(3, 2).set(all_limits))
        .about("then a partition lasts")
        .with(under_partitions);
    table
        .holds("composed", one_each(3, 3).set(all_limits).crashes(1))
        .with(|model| {
            model.sometimes(observed("a breaker opens"), |seen| {
                let mut callers = seen.ghost.callers.values();
                callers.any(|caller| caller.breaker != Breaker::Closed)
            })
        })
        .with(shedding())
        .deep();
}

/// Checks that the reduction is sound, and that it is refuted where it is wrong.
fn reductions(suite: &mut Suite) {
    let mut table = suite.table(|bounds| obsolete::dropped(model(bounds)));
    let obsolete = SoundnessCheck::obsolete;
    let two = |count| one_each(count, 2).set(one_retry);
    table.sound(obsolete, "obsolete with a crash", two(2).crashes(1));
    table.sound(obsolete, "obsolete collected request", collected(2));
    table.sound(obsolete, "obsolete conflict", one_id(2));
    table.sound(
        obsolete,
        "obsolete with a breaker",
        two(2).set(opens_after(2)),
    );
    let no_records = two(3).with_bug(table.seeded("no-deduplication"));
    table
        .sound(
            obsolete,
            "requests are obsolete without records",
            no_records,
        )
        .with(|model| model.except(REFINES))
        .refuted();
}
