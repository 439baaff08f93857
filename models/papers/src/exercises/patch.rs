//! The change that takes a rule out of a paper's file.

use super::error::Error;

/// A unified diff without line numbers, so that it survives changes elsewhere in the file.
///
/// A line `@@` begins each hunk. Every other line begins with `-` if only the paper has it, with
/// `+` if only the exercise has it, and with a space if both do.
#[derive(Clone, Copy, Debug)]
pub struct Patch(pub &'static str);

impl Patch {
    /// Takes the rule out of the text of the paper's file.
    ///
    /// # Errors
    ///
    /// Unless each hunk fits at exactly one place.
    pub fn apply(self, paper: &str) -> Result<String, Error> {
        let mut text = paper.to_owned();
        for hunk in self.hunks() {
            let excerpt = side(&hunk, '-');
            let count = text.matches(&excerpt).count();
            if count != 1 {
                return Err(Error::Outdated { excerpt, count });
            }
            text = text.replace(&excerpt, &side(&hunk, '+'));
        }
        Ok(text)
    }

    /// The diff that puts the rule back. Hunks that change only comments are left out.
    pub fn reversed(self) -> String {
        let changes_code = |hunk: &Vec<&str>| {
            let mut changed = hunk.iter().filter_map(|line| line.strip_prefix(['-', '+']));
            changed.any(|line| !line.trim_start().starts_with("//"))
        };
        let mut diff = String::new();
        for hunk in self.hunks().into_iter().filter(changes_code) {
            // As is usual in a diff, the lines that go stand before those that come.
            let mut coming = String::new();
            for line in hunk {
                match line.split_at(1) {
                    ("-", text) => coming += &format!("+{text}\n"),
                    ("+", text) => diff += &format!("-{text}\n"),
                    _ => diff += &format!("{}{line}\n", std::mem::take(&mut coming)),
                }
            }
            diff += &coming;
        }
        diff
    }

    fn hunks(self) -> Vec<Vec<&'static str>> {
        let lines: Vec<&str> = self.0.lines().collect();
        let hunks = lines.split(|line| *line == "@@").skip(1);
        hunks.map(<[_]>::to_vec).collect()
    }
}

/// The lines of a hunk that have this sign, together with those that both sides have.
fn side(hunk: &[&str], sign: char) -> String {
    let lines = hunk
        .iter()
        .filter_map(|line| line.strip_prefix([sign, ' ']));
    lines.map(|line| format!("{line}\n")).collect()
}
