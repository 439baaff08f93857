//! The service and its callers: the contract of every machine, and the values that they are made
//! of.

use quorate_machine::{Machine as _, NodeId};
use quorate_protocols::clients::service::{
    Add, Breaker, BreakerLimits, Budget, Bulkhead, Call, Counting, Message, Outcome, Permit,
    RECORDS_MAX, Request, RequestId, RetryLimits, Seen, Service, Sessions, Stage, Tenant, Timeouts,
    Timer,
};

use crate::prelude::*;

const LIMITS: BreakerLimits = BreakerLimits {
    failures_max: 2,
    probes_max: 1,
    cool_ms: 500,
};

#[test]
fn a_breaker_opens_cools_probes_and_closes() {
    let mut breaker = Breaker::default();
    let first = breaker.admit(LIMITS).unwrap();
    let second = breaker.admit(LIMITS).unwrap();
    let late = breaker.admit(LIMITS).unwrap();
    assert!(!breaker.failed(first, LIMITS));
    assert!(breaker.failed(second, LIMITS), "two in a row");
    assert_eq!(breaker.admit(LIMITS), None);
    assert!(
        !breaker.succeeded(late),
        "it was admitted in an earlier generation"
    );
    assert!(breaker.cooled());
    let probe = breaker.admit(LIMITS).unwrap();
    assert_eq!(breaker.admit(LIMITS), None, "one probe at a time");
    breaker.abandoned(late);
    assert_eq!(breaker.admit(LIMITS), None, "it was no probe");
    breaker.abandoned(probe);
    let probe = breaker.admit(LIMITS).unwrap();
    assert!(breaker.succeeded(probe));
    assert_eq!(breaker.stage, Stage::Closed { failures: 0 });
    assert!(!breaker.cooled());
}

/// An event of a breaker: the admission of an attempt, its end by its index, or the end of the
/// cool-down.
#[derive(Clone, Copy, Debug)]
enum BreakerEvent {
    Admit,
    Succeeds(usize),
    Fails(usize),
    Lost(usize),
    Cools,
}

fn breaker_event() -> impl Strategy<Value = BreakerEvent> {
    any_of! {
        BreakerEvent::Admit,
        BreakerEvent::Succeeds(0_usize..8),
        BreakerEvent::Fails(0_usize..8),
        BreakerEvent::Lost(0_usize..8),
        BreakerEvent::Cools,
    }
}

proptest! {
    /// So a half-open breaker never waits for a probe that does not exist.
    #[test]
    fn a_breaker_counts_its_probes_correctly(
        events in vec(breaker_event(), 0..60), failures_max in 1_u32..4, probes_max in 1_u32..4,
    ) {
        let limits = BreakerLimits { failures_max, probes_max, cool_ms: 500 };
        let mut breaker = Breaker::default();
        let mut permits: Vec<Permit> = Vec::new();
        let take = |permits: &mut Vec<Permit>, place: usize| {
            (place < permits.len()).then(|| permits.swap_remove(place))
        };
        for event in events {
            let before = breaker.generation;
            let changed = match event {
                BreakerEvent::Admit => {
                    permits.extend(breaker.admit(limits));
                    false
                }
                BreakerEvent::Succeeds(place) => {
                    take(&mut permits, place).is_some_and(|permit| breaker.succeeded(permit))
                }
                BreakerEvent::Fails(place) => {
                    take(&mut permits, place).is_some_and(|permit| breaker.failed(permit, limits))
                }
                BreakerEvent::Lost(place) => {
                    if let Some(permit) = take(&mut permits, place) {
                        breaker.abandoned(permit);
                    }
                    false
                }
                BreakerEvent::Cools => breaker.cooled(),
            };
            prop_assert_eq!(breaker.generation, before + u64::from(changed));
            let present = permits.iter().filter(|permit| permit.generation == breaker.generation);
            let present = u32::try_from(present.count()).unwrap();
            match breaker.stage {
                Stage::Closed { failures } => prop_assert!(failures < failures_max),
                Stage::Open => prop_assert_eq!(present, 0),
                Stage::HalfOpen { probes } => {
                    prop_assert_eq!(probes, present);
                    prop_assert!(probes <= probes_max);
                }
            }
        }
    }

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

    #[test]
    fn retries_never_exceed_what_was_paid(
        all in vec(any::<bool>(), 0..200),
        earned_percent in 0_u32..150,
        saved_percent_max in 0_u32..500,
    ) {
        let limits = RetryLimits {
            attempts_max: 3, earned_percent, saved_percent_max, granted_percent: 0, wait_ms: 50,
            wait_ms_max: 200,
        };
        let mut budget = Budget::new(limits);
        let mut calls = 0;
        let mut retries = 0;
        for call in all {
            if call {
                budget.earn(limits);
                calls += 1;
            } else {
                retries += u32::from(budget.spend());
            }
            prop_assert!(retries * 100 <= saved_percent_max + calls * earned_percent);
        }
    }
}

/// The number of attempts that reach a server behind so many layers of callers, if all fail.
fn load(layers: usize, calls: u32, limits: RetryLimits) -> u32 {
    fn call(budgets: &mut [Budget], limits: RetryLimits) -> u32 {
        let Some((budget, below)) = budgets.split_first_mut() else {
            return 1;
        };
        budget.earn(limits);
        let mut load = call(below, limits);
        for _ in 1..limits.attempts_max {
            if budget.spend() {
                load += call(below, limits);
            }
        }
        load
    }
    let mut budgets = vec![Budget::new(limits); layers];
    (0..calls).map(|_| call(&mut budgets, limits)).sum()
}

/// Retries multiply from layer to layer, unless a budget limits them.
#[test]
fn three_layers_of_three_attempts_are_27_and_three_budgets_of_a_tenth_are_a_third_more() {
    let limits = |earned_percent, saved_percent_max| RetryLimits {
        attempts_max: 3,
        earned_percent,
        saved_percent_max,
        granted_percent: 0,
        wait_ms: 50,
        wait_ms_max: 200,
    };
    let calls = 1_000;
    let without = limits(200, 200);
    assert_eq!(load(1, calls, without), 3 * calls);
    assert_eq!(load(2, calls, without), 9 * calls);
    assert_eq!(load(3, calls, without), 27 * calls);
    let tenth = load(3, calls, limits(10, 100));
    assert!((1_300..=1_340).contains(&tenth), "{tenth}: a third more");
}

fn request_id(client: u64, serial: u64) -> RequestId {
    RequestId { client, serial }
}

#[test]
fn a_record_answers_for_its_own_request_alone() {
    let mut sessions: Sessions<&str, u32> = Sessions::default();
    assert_eq!(sessions.look(request_id(1, 1), &"add"), Seen::Fresh);
    sessions.record(request_id(1, 1), "add", 7);
    assert_eq!(sessions.look(request_id(1, 1), &"add"), Seen::Done(7));
    assert_eq!(sessions.look(request_id(1, 1), &"take"), Seen::Conflict);
    assert_eq!(sessions.look(request_id(1, 2), &"add"), Seen::Fresh);
    assert_eq!(sessions.look(request_id(2, 1), &"add"), Seen::Fresh);
    assert!(sessions.collect(1, 2));
    assert!(!sessions.collect(1, 1), "it never goes back");
    assert_eq!(sessions.look(request_id(1, 1), &"add"), Seen::Collected);
    assert_eq!(sessions.recorded(request_id(1, 1)), None);
    assert!(sessions.knows(request_id(1, 1)) && !sessions.knows(request_id(1, 2)));
}

#[test]
fn one_client_does_not_fill_the_disk() {
    let mut sessions: Sessions<(), u64> = Sessions::default();
    for serial in (0..).take(RECORDS_MAX) {
        assert_eq!(sessions.look(request_id(1, serial), &()), Seen::Fresh);
        sessions.record(request_id(1, serial), (), serial);
    }
    let next = u64::try_from(RECORDS_MAX).unwrap();
    assert_eq!(sessions.look(request_id(1, next), &()), Seen::Full);
    assert_eq!(sessions.look(request_id(2, next), &()), Seen::Fresh);
    assert_eq!(sessions.look(request_id(1, 0), &()), Seen::Done(0));
    assert!(sessions.collect(1, 1));
    assert_eq!(sessions.look(request_id(1, next), &()), Seen::Fresh);
}

fn request() -> impl Strategy<Value = Request> {
    let by = prop_oneof![0_i64..3, Just(i64::MAX), Just(i64::MIN)];
    (0_u64..3, 0_u64..3, 0_u64..4, by).prop_map(|(client, serial, acknowledged, by)| Request {
        request_id: request_id(client, serial),
        acknowledged,
        operation: Add { by },
    })
}

fn message() -> impl Strategy<Value = Message> {
    let result = any_of! {
        Outcome::Done(any::<i64>()),
        Outcome::Conflict,
        Outcome::Collected,
        Outcome::Declined,
        Outcome::Full,
    };
    let tried = any_of! { Message::Tried { call_id: 0_u64..4, attempt: 0_u32..4, result: result } };
    let tries = any_of! { Message::Try { call_id: 0_u64..4, attempt: 0_u32..4, request } };
    prop_oneof![tries, tried]
}

fn machine(me: u64) -> Service {
    Service {
        work: Counting,
        me: NodeId(me),
        server: NodeId(0),
        retry: RetryLimits {
            attempts_max: 3,
            earned_percent: 50,
            saved_percent_max: 300,
            granted_percent: 100,
            wait_ms: 50,
            wait_ms_max: 200,
        },
        breaker: LIMITS,
        share: 2,
        timeouts: Timeouts::DEFAULT,
    }
}

#[test]
fn the_wait_between_attempts_doubles_up_to_its_limit() {
    let wait = |attempt| {
        machine(1)
            .delay(&Timer::Attempt(0, attempt))
            .start
            .as_millis()
    };
    assert_eq!(
        [1, 2, 3, 4, 65, u32::MAX].map(wait),
        [50, 100, 200, 200, 200, 200]
    );
}

fn one_move() -> impl Strategy<Value = Move<Service>> {
    let call = any_of! {
        Call {
            call_id: 0_u64..4,
            tenant: (0_u32..2).prop_map(Tenant),
            request,
            again: any::<bool>(),
        },
    };
    let timer = any_of! { Timer::Attempt(0_u64..4, 1_u32..4), Timer::Cool, Timer::Grant };
    any_move([4, 4, 4], call, node_below(3), message(), timer)
}

proptest! {
    #[test]
    fn the_contract_of_every_machine_holds(me in 0_u64..2, moves in vec(one_move(), 0..80)) {
        contract::check(&machine(me), moves);
    }
}
