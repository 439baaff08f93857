//! The tables of the seeded bugs that refinement catches, and of the models that do without it.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write as _;

use quorate_checker::check::{Check, Suite};
use quorate_checker::property::Kind;
use quorate_workspace_tests::registry::{is_refused, specified};

/// The text of both tables, for the protocols that have a specification.
pub(super) fn tables(registry: &[Suite]) -> Result<String, Box<dyn Error>> {
    let mut text = String::from(
        "| protocol | seeded bugs of safety | caught by refinement alone | outside the \
         specification | the others violate |\n|---|--:|--:|--:|---|\n",
    );
    for protocol in specified(registry) {
        text += &row_of_bugs(protocol)?;
    }
    text += "\n## Models outside a specification\n\n";
    text += "| protocol | models without refinement |\n|---|---|\n";
    for protocol in specified(registry) {
        let models = protocol.models.iter().map(Check::model);
        let names: Vec<String> = models
            .filter(|model| model.broken_assumption().is_some())
            .map(|model| format!("`{}`", model.name()))
            .collect();
        if !names.is_empty() {
            writeln!(text, "| `{}` | {} |", protocol.name, names.join(", "))?;
        }
    }
    Ok(text)
}

/// Divides the seeded bugs of safety into those that are caught, those that are outside the
/// specification, and the others.
fn row_of_bugs(protocol: &Suite) -> Result<String, Box<dyn Error>> {
    let (mut all, mut caught, mut outside) = (0, 0, 0);
    let mut others: BTreeMap<&str, usize> = BTreeMap::new();
    for bug in &protocol.bugs {
        let model = bug.model();
        // The model of a seeded bug has only the property that the bug violates.
        let property = model.properties().first().ok_or("a bug has no property")?;
        if property.kind != Kind::Always {
            continue;
        }
        all += 1;
        if is_refused(protocol, bug)? {
            caught += 1;
        } else if model.broken_assumption().is_some() {
            outside += 1;
        } else {
            *others.entry(property.name).or_default() += 1;
        }
    }
    let others = others
        .iter()
        .map(|(property, bugs)| format!("*{property}* ({bugs})"))
        .collect::<Vec<_>>()
        .join(", ");
    let name = protocol.name;
    Ok(format!(
        "| `{name}` | {all} | {caught} | {outside} | {others} |\n"
    ))
}
