//! Ways to explore a model that are independent of the optimized search in `engine`. Tests compare
//! that search with them.

pub mod brute_force;
pub mod contract;
