//! The state views in the book, against the commands that draw them.

use std::fs;
use std::path::Path;

use quorate_models::{ROOT, unpinned_registry};

use super::{between, files, model};

/// The page of a protocol shows `diagrams/PROTOCOL/MODEL.svg` for a model, and then for a seeded
/// bug. `BLESS=1` draws them anew.
#[test]
fn each_protocol_has_a_state_view_of_a_good_run_and_of_a_bug() {
    let book = Path::new(ROOT).join("src/book");
    let mut unused = files(&book.join("diagrams"), "svg");
    let mut stale = Vec::new();
    for protocol in unpinned_registry() {
        let name = protocol.name;
        let page = fs::read_to_string(book.join(format!("protocols/{name}.md"))).unwrap();
        let folder = format!("](../diagrams/{name}/");
        let shown: Vec<&str> = between(&page, &folder, '.').collect();
        let [passing, bug] = shown[..] else {
            panic!("{name}.md shows {shown:?}");
        };
        assert!(
            protocol.models.iter().any(|check| check.name() == passing),
            "{name}/{passing}"
        );
        // In a timed cluster the faults are timers too, so only a search finds a good run.
        let is_timed = ["failure_detector", "split_brain"].contains(&name);
        let good_run = format!("{name} {passing}") + if is_timed { "" } else { " --fault-free" };
        let stored = format!("{ROOT}/tests/traces/{name}/{bug}.txt");
        for (check, target) in [(passing, good_run), (bug, stored)] {
            let output = model(&format!("trace {target} --format svg"));
            assert!(output.status.success(), "{name}/{check}: {output:?}");
            let file = book.join(format!("diagrams/{name}/{check}.svg"));
            let kept = unused.remove(&file).unwrap_or_default();
            if std::env::var_os("BLESS").is_some() {
                fs::create_dir_all(file.parent().unwrap()).unwrap();
                fs::write(&file, &output.stdout).unwrap();
            } else if kept.as_bytes() != output.stdout {
                stale.push(file);
            }
        }
    }
    assert!(
        stale.is_empty(),
        "`BLESS=1 cargo test -p quorate-models --test command state_view` draws {stale:#?}"
    );
    assert!(unused.is_empty(), "no page shows {:#?}", unused.keys());
}
