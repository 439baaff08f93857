//! The properties that several protocols have. A protocol that guarantees something more exact
//! says so with [`Property::means`].

pub use quorate_checker::calls::{LINEARIZABLE, SERVES_WHILE_PARTITION};
use quorate_checker::property::Property;

pub const CALLS_RETURN: Property = Property {
    name: "calls return",
    meaning: "Once faults end, every call at a running node returns.",
};
pub const FAIR_RUNS: Property = Property {
    name: "calls return on every fair run",
    meaning: "The calls in progress return, in whatever order messages arrive and timers fire.",
};
pub const RETURN_ONCE: Property = Property {
    name: "calls return at most once",
    meaning: "No call is answered twice.",
};
pub const REGULAR: Property = Property {
    name: "regular",
    meaning: "A read returns nothing older than any write that returned before the read began.",
};
pub const EXECUTED_ONCE: Property = Property {
    name: "executed at most once",
    meaning: "No request is executed twice.",
};
