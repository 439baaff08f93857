//! The fuzz targets. `tests/fuzz/lib.rs` gives them the inputs of libFuzzer.

pub(crate) mod datagrams;
pub(crate) mod journals;
pub(crate) mod ports;

/// The result of an input that caused no panic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Refused,
    Accepted,
    /// Accepted, although a checksum should have revealed a change. Random edits must never
    /// achieve this. libFuzzer may, because it sees comparisons and can copy the expected checksum.
    Forged,
}

impl Outcome {
    fn accepted_if(is_accepted: bool) -> Self {
        if is_accepted {
            Self::Accepted
        } else {
            Self::Refused
        }
    }
}

/// One kind of input of a target, such as the snapshots of one protocol.
pub(crate) struct Case {
    pub(crate) name: String,
    /// Valid inputs, from which a driver derives others.
    pub(crate) seeds: Vec<Vec<u8>>,
    /// Whether a checksum or a key covers the input, so that nearly every edit is refused.
    #[allow(dead_code, reason = "libFuzzer decides by coverage instead")]
    pub(crate) is_sealed: bool,
    /// Gives one input to the code under test. No state is kept between inputs, so that a failing
    /// input fails on its own too.
    pub(crate) run: Box<dyn Fn(&[u8]) -> Outcome>,
}

/// Runs an input in libFuzzer's format, whose first byte selects the case.
pub(crate) fn run_selected(cases: &[Case], input: &[u8]) {
    if let Some((selector, input)) = input.split_first() {
        let case = &cases[usize::from(*selector) % cases.len()];
        (case.run)(input);
    }
}
