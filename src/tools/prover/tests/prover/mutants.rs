//! The list of seeded bugs for `mutants.sh` still fits the prover's source.

use std::fs;
use std::path::Path;

#[test]
fn each_seeded_bug_has_exactly_one_place() {
    let lines = include_str!("mutants.txt")
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .collect::<Vec<_>>();
    assert!(lines.len() >= 30, "the list is read");
    for bug in lines.chunks(3) {
        let (name, file) = bug[0].split_once(' ').expect("a name and a file");
        let old = bug[1].strip_prefix("- ").expect("the old expression");
        assert!(bug[2].starts_with("+ "), "{name} has no new expression");
        let source =
            fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(file));
        let count = source.expect("the file exists").matches(old).count();
        assert_eq!(count, 1, "{name}: `{old}` must occur once in {file}");
    }
}
