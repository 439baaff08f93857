//! The service and its callers: the contract of every machine, and the waits between attempts.

use quorate_machine::{Machine as _, NodeId};
use quorate_protocols::clients::retries::{
    Add, BreakerLimits, Call, Counting, Message, Outcome, Request, RequestId, RetryLimits, Service,
    Tenant, Timeouts, Timer,
};

use crate::prelude::*;

fn request() -> impl Strategy<Value = Request> {
    let by = prop_oneof![0_i64..3, Just(i64::MAX), Just(i64::MIN)];
    (0_u64..3, 0_u64..3, 0_u64..4, by).prop_map(|(client, serial, acknowledged, by)| Request {
        request_id: RequestId { client, serial },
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
        breaker: BreakerLimits {
            failures_max: 2,
            probes_max: 1,
            cool_ms: 500,
        },
        share: 2,
        records_max: 2,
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
