//! The properties of the database, besides those of [`crate::common::properties`]. The condition of
//! each stands with the model that adds it.

use crate::common::prelude::*;

pub(crate) const MONOTONIC: Property = Property {
    name: "reads do not go back",
    meaning: "A read returns nothing older than an earlier read returned.",
};
pub(crate) const VISIBLE: Property = Property {
    name: "acknowledged writes are visible",
    meaning: "Every read quorum includes a replica that has the newest acknowledged write, or a \
        newer write.",
};
pub(super) const ONE_VERSION: Property = Property {
    name: "a write is one version",
    meaning: "A write has one stamp, on every disk and in every message.",
};
pub(super) const SAME_STAMP: Property = Property {
    name: "a write keeps its stamp",
    meaning: "No replica stores a write with another stamp than any replica has stored it with \
        before.",
    // With a new stamp, a write that has been overwritten everywhere could come back.
};
pub(super) const PLACEMENT: Property = Property {
    name: "only replicas have a key",
    meaning: "No node stores a key of which it is not a replica.",
};
pub(crate) const SERVED: Property = Property {
    name: "new calls are served",
    meaning: "Once faults end a new call succeeds, even if a minority of the replicas fails \
        permanently.",
};
pub(crate) const CONVERGE: Property = Property {
    name: "replicas converge",
    meaning: "Once faults end, all replicas become equal.",
};
pub(crate) const HINTED: Property = Property {
    name: "begun writes arrive",
    meaning: "Once faults end, every write that began reaches all replicas.",
};
pub(super) const WHOLE: Property = Property {
    name: "batches are whole in the end",
    meaning: "Once faults end, either all writes of a batch are at their replicas, or none of \
        them is.",
};
pub(super) const CONCURRENT_STAY: Property = Property {
    name: "concurrent writes are kept",
    meaning: "If two writes are concurrent, the values of both are kept.",
};
pub(crate) const DELETED_STAYS: Property = Property {
    name: "deleted keys stay deleted",
    meaning: "A read returns no value that was deleted before the read began.",
};
pub(super) const SWEPT_STAYS: Property = Property {
    name: "no resurrection at a replica",
    meaning: "Once a replica has collected a tombstone, it never stores a value that the \
        tombstone had deleted.",
};
pub(super) const NEWER_WINS: Property = Property {
    name: "later writes win",
    meaning: "A write supersedes every write that returned before it began.",
    // The database does not guarantee this, because that would need synchronized clocks.
};

pub(crate) const SETTLED: Property = Property {
    name: "strictly linearizable",
    meaning: "A transaction that timed out is either seen by every later transaction, or never \
        takes effect.",
    // A transaction is later if it begins after the timeout.
};
pub(super) const ONCE: Property = Property {
    name: "a command has one result",
    meaning: "A command and its retries all get the same reply, unless its request id has \
        expired.",
    // If the id has expired, the reply says so.
};
pub(super) const ONE_MOMENT: Property = Property {
    name: "a command takes effect at one moment",
    meaning: "The completion records (stored replies) that replicas have ever had agree on when a \
        command took effect.",
};
pub(super) const NEW: Property = Property {
    name: "fresh request ids do not expire",
    meaning: "A request id that is used for the first time is never refused as expired.",
    // That holds for an id of any age at a replica that has stored every version of the key.
};
pub(super) const GONE_STAYS: Property = Property {
    name: "collected proposals are not resumed",
    meaning: "No replica accepts a proposal of a value that is older than the tombstone that it \
        has collected.",
    // Such a proposal could bring a deleted value back.
};
