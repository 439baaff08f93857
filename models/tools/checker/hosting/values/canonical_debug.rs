//! A form of `Debug` output that does not depend on the order of iteration over a hash map.

/// Sorts the elements of each set and each map in `Debug` output. Those print in braces that follow
/// no name, whereas the braces of a struct follow its name and a space.
pub(crate) fn canonical(text: &str) -> String {
    // For each open bracket: whether it begins a set or a map, and its elements so far.
    let mut open: Vec<(bool, Vec<String>)> = Vec::new();
    let mut outer: Vec<String> = Vec::new();
    let mut element = String::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => copy_string(&mut characters, &mut element),
            '{' | '[' | '(' => {
                let is_struct = ends_with_name(&element);
                element.push(character);
                outer.push(std::mem::take(&mut element));
                open.push((character == '{' && !is_struct, Vec::new()));
            }
            ',' if characters.as_str().starts_with(' ') && !open.is_empty() => {
                characters.next();
                if let Some((_, elements)) = open.last_mut() {
                    elements.push(std::mem::take(&mut element));
                }
            }
            '}' | ']' | ')' => {
                if let Some(((is_unordered, mut elements), before)) = open.pop().zip(outer.pop()) {
                    elements.push(element);
                    if is_unordered {
                        elements.sort_unstable();
                    }
                    element = before + &elements.join(", ");
                }
                element.push(character);
            }
            _ => element.push(character),
        }
    }
    // A `Debug` that is written by hand need not close its brackets.
    if open.is_empty() {
        element
    } else {
        text.to_owned()
    }
}

/// False if the text surely has no set and no map, so that [`canonical`] would not change it.
pub(crate) fn may_have_set(text: &str) -> bool {
    let mut braces = text.match_indices('{');
    braces.any(|(place, _)| !ends_with_name(&text[..place]))
}

/// True if a brace after this text begins a struct.
fn ends_with_name(text: &str) -> bool {
    let name = text.strip_suffix(' ').unwrap_or_default();
    name.ends_with(|last: char| last.is_alphanumeric() || last == '_')
}

/// Copies a string literal, whose opening quote has been read, up to its closing quote.
fn copy_string(characters: &mut impl Iterator<Item = char>, to: &mut String) {
    to.push('"');
    while let Some(character) = characters.next() {
        to.push(character);
        match character {
            '"' => return,
            '\\' => to.extend(characters.next()),
            _ => {}
        }
    }
}
