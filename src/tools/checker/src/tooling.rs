//! The interface for tools that build on the checker, such as the simulations and the gallery. It
//! may change in any release.
//!
//! Begin with [`DynModel`], the form in which every tool takes a model.

pub use quorate_checker_core::tooling::*;

pub use crate::cli::check::hosts::set_network;
pub use crate::cli::printing::{size_in_words, thousands};
pub use crate::cli::progress::advise_if_slow;
pub use crate::presentation::{export, record};
