//! The sequence diagram beside a path in stateright's Explorer. More detailed diagrams of
//! counterexamples are drawn by the crate `quorate-atlas`.

use quorate_machine::NodeId;

use crate::report::narration::sentence_in;
use crate::report::trace::{Steps, wrap};
use crate::world::AnyWorld;
use crate::world::action::Action;

/// Draws a path: a lifeline for each node, and each step's sentence beside its arrow. Lengths are
/// in pixels.
pub(crate) fn svg(world: &AnyWorld, steps: &Steps) -> String {
    let x = |node: NodeId| 20 + 60 * node.0;
    let count = world.len() as u64;
    let right = x(NodeId(count)) - 30;
    let mut y = 40;
    let mut body = String::new();
    for (last, action) in steps {
        let Some(action) = action else { break };
        if let Action::Deliver(sent) | Action::Forge(sent) = action.plain() {
            let from = x(sent.from);
            let to = x(sent.to);
            let back = if from < to { -9 } else { 9 };
            body += &format!("<path d='M{from} {y}H{to}l{back} -4v8L{to} {y}' stroke='black'/>");
        } else if let Some(node) = action.node() {
            body += &format!("<circle cx='{}' cy='{y}' r='4'/>", x(node));
        }
        let mut text = wrap("", "", &sentence_in(world, last, action), 80);
        for (node, event) in world.events(last, action) {
            text += &wrap("", "", &format!("{node} emits {event:?}"), 80);
        }
        for line in text.replace('&', "&amp;").replace('<', "&lt;").lines() {
            body += &format!("<text x='{right}' y='{y}' dy='4'>{line}</text>");
            y += 16;
        }
        y += 12;
    }
    for (node, x) in (0..count).map(NodeId).map(|node| (node, x(node))) {
        body += &format!("<text x='{x}' y='14' dx='-7'>{node}</text>");
        body += &format!("<path d='M{x} 20V{y}' stroke='gray'/>");
    }
    let width = right + 600;
    format!(
        "<svg width='{width}' height='{y}' style='font:12px \
         monospace;background:white'>{body}</svg>"
    )
}
