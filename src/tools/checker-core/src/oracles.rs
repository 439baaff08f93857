//! Ways to explore a model that are independent of its compiled form in `engine`. Tests compare the
//! searches of that form with them.

pub mod brute_force;
pub mod contract;
