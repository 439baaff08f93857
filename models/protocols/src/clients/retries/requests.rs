//! The requests of clients. The protocol's own requests get fresh ids, so they cannot repeat an
//! id, or leave a request unacknowledged.

use quorate_checker::model::Draw;
use quorate_protocols::clients::retries::{Add, Call, Request, RequestId, Tenant};

use crate::common::prelude::*;

/// A request in a script.
#[derive(Clone, Copy)]
pub(super) struct Op {
    tenant: Tenant,
    request: Request,
    again: bool,
}

/// The request with this `serial` of `client`, which acknowledges no earlier one.
pub(super) fn add(client: u64, serial: u64, by: i64) -> Op {
    let request = Request {
        request_id: RequestId { client, serial },
        acknowledged: 0,
        operation: Add { by },
    };
    Op {
        tenant: Tenant(0),
        request,
        again: false,
    }
}

impl Op {
    /// Tells the server that all requests before `serial` are answered.
    pub(super) fn acknowledging(mut self, serial: u64) -> Self {
        self.request.acknowledged = serial;
        self
    }

    /// Tells the caller that this is a retry, for which its budget must pay.
    pub(super) fn again(self) -> Self {
        Self {
            again: true,
            ..self
        }
    }

    pub(super) fn of(self, tenant: Tenant) -> Self {
        Self { tenant, ..self }
    }

    pub(super) fn call(self, call_id: CallId) -> Call {
        let Self {
            tenant,
            request,
            again,
        } = self;
        Call {
            call_id,
            tenant,
            request,
            again,
        }
    }
}

/// Short enough for the description of a model: `add 5 as c1#2` is request 2 of client 1.
impl fmt::Debug for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RequestId { client, serial } = self.request.request_id;
        write!(f, "{:?} as c{client}#{serial}", self.request.operation)?;
        if self.tenant != Tenant(0) {
            write!(f, " of tenant {}", self.tenant.0)?;
        }
        f.write_str(if self.again { " again" } else { "" })
    }
}

/// A call of a random run. The serials of a client grow slowly, and jump back and forth, so many
/// calls repeat a request. A few use its id for another one. In some runs, the sum overflows.
pub(super) fn any_call(draw: &mut Draw) -> Call {
    let amounts = draw
        .shape
        .any_of(&[[1, 5, 7], [i64::MAX, i64::MAX, -i64::MAX]]);
    let serial = 1 + draw.id / 6 + draw.rng.below(3);
    let place = serial + u64::from(draw.rng.one_in(10));
    let by = amounts[(place % 3) as usize];
    let op = Op {
        tenant: draw.rng.any_of(&[Tenant(0), Tenant(0), Tenant(1)]),
        again: draw.rng.one_in(5),
        ..add(1 + draw.client as u64, serial, by)
    };
    let acknowledged = serial.saturating_sub(draw.rng.below(4));
    // The calls that check liveness have the id 99.
    op.acknowledging(acknowledged).call(100 + draw.id)
}
