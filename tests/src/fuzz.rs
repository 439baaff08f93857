//! The interface of a fuzz target, and the target `journals`. The test `journal_fuzz` gives that
//! target random inputs. The package in `tests/fuzz` has further targets, and runs all by
//! libFuzzer.

pub mod journals;

/// The result of an input that caused no panic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The code under test has returned an error.
    Refused,
    /// The code under test has taken the input as valid.
    Accepted,
    /// Accepted, although a checksum should have revealed a change. Random edits must never
    /// achieve this. libFuzzer may, because it sees comparisons and can copy the expected checksum.
    Forged,
}

impl Outcome {
    /// `Accepted` or `Refused`.
    pub fn accepted_if(is_accepted: bool) -> Self {
        if is_accepted {
            Self::Accepted
        } else {
            Self::Refused
        }
    }
}

/// One kind of input of a target, such as the snapshots of one protocol.
pub struct Case {
    /// The name of the case in messages, and in the files of a corpus.
    pub name: String,
    /// Valid inputs, from which a driver derives others.
    pub seeds: Vec<Vec<u8>>,
    /// Whether a checksum or a key covers the input, so that nearly every edit is refused.
    pub is_sealed: bool,
    /// Gives one input to the code under test. No state is kept between inputs, so that a failing
    /// input fails on its own too.
    pub run: Box<dyn Fn(&[u8]) -> Outcome>,
}

/// Runs an input in libFuzzer's format, whose first byte selects the case.
pub fn run_selected(cases: &[Case], input: &[u8]) {
    if let Some((selector, input)) = input.split_first() {
        let case = &cases[usize::from(*selector) % cases.len()];
        (case.run)(input);
    }
}
