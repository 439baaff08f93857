//! The specification of glob patterns, modelled on `stringmatchlen` of Redis. It is written to be
//! obviously correct, and takes exponential time.

/// True if the pattern matches the whole key.
pub(super) fn matches(pattern: &[u8], key: &[u8]) -> bool {
    match (pattern, key) {
        ([], _) => key.is_empty(),
        ([b'*', rest @ ..], _) => (0..=key.len()).any(|skipped| matches(rest, &key[skipped..])),
        (_, []) => false,
        ([b'?', rest @ ..], [_, later @ ..]) => matches(rest, later),
        ([b'[', b'^', class @ ..], [byte, later @ ..]) => {
            let (members, rest) = split_class(class);
            !members.contains(byte) && matches(rest, later)
        }
        ([b'[', class @ ..], [byte, later @ ..]) => {
            let (members, rest) = split_class(class);
            members.contains(byte) && matches(rest, later)
        }
        ([b'\\', literal, rest @ ..] | [literal, rest @ ..], [byte, later @ ..]) => {
            literal == byte && matches(rest, later)
        }
    }
}

/// Parses a character class, given the pattern after its `[`. Returns the bytes in the class, and
/// the pattern after the closing `]`. A class without a `]` extends to the end of the pattern.
fn split_class(mut class: &[u8]) -> (Vec<u8>, &[u8]) {
    let mut members = Vec::new();
    loop {
        class = match class {
            [] => return (members, class),
            [b']', rest @ ..] => return (members, rest),
            [b'\\', literal, rest @ ..] => {
                members.push(*literal);
                rest
            }
            [one, b'-', other, rest @ ..] => {
                // A range may be written backwards.
                members.extend((*one..=*other).chain(*other..=*one));
                rest
            }
            [literal, rest @ ..] => {
                members.push(*literal);
                rest
            }
        };
    }
}
