//! The ids of requests between nodes, as the values of a specification.

use quorate_protocols::values::operation_id::OperationId;
use quorate_prover::{Value, encoded, pair};

/// Encodes an id so that later ids are greater.
pub(crate) fn id(request: OperationId) -> Value {
    encoded(
        "request",
        pair(request.incarnation, request.number),
        &request,
    )
}

/// The id of a request that a node knows only by its own incarnation and a number.
pub(crate) fn own_id(incarnation: u64, number: u64) -> Value {
    id(OperationId {
        incarnation,
        number,
    })
}
