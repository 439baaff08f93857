//! Checks a state machine by itself, without Raft.

use std::marker::PhantomData;
use std::ops::Range;
use std::process::ExitCode;
use std::time::Duration;

use quorate_checker::check::Check;
use quorate_checker::cli;
use quorate_checker::explanation::Holds;
use quorate_checker::prelude::{ClusterModel, NoGhost, of_nodes, require};
use quorate_machine::encoding::encode;
use quorate_machine::{Machine, Never, NodeId, Outbox, State};
use quorate_protocols::consensus::raft::StateMachine;

use super::RESTORES;
use crate::program::Main;

/// The one node of an [`orders`] model. Its state is the state machine, and its events are the
/// replies.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Applying<S>(PhantomData<S>);

impl<S: StateMachine> Machine for Applying<S> {
    type Call = S::Command;
    type Message = Never;
    type Timer = Never;
    type Event = S::Reply;
    type Durable = ();
    type Volatile = S;

    fn boot(&self, (): &mut (), _: &mut Outbox<Self>) -> S {
        S::default()
    }

    fn on_call(&self, state: &mut State<Self>, command: S::Command, out: &mut Outbox<Self>) {
        out.emit(state.volatile.apply(command));
    }

    fn on_message(&self, _: &mut State<Self>, _: NodeId, message: Never, _: &mut Outbox<Self>) {
        match message {}
    }

    fn on_timer(&self, _: &mut State<Self>, timer: Never, _: &mut Outbox<Self>) {
        match timer {}
    }

    fn delay(&self, timer: &Never) -> Range<Duration> {
        match *timer {}
    }
}

/// A model that applies `commands` in every order, each at most once. Every state on the way must
/// satisfy `holds`, which the verdict calls `property`, and a snapshot must restore it unchanged.
/// `holds` returns a `bool`, or the result of `require!`.
///
/// Raft gives all members one order, so this is enough to find a mistake in `apply`. The trace of a
/// violation shows only commands, replies and states. Orders that lead to equal states are searched
/// once.
///
/// ```
/// use quorate::prelude::*;
///
/// state! { #[derive(Default)] struct Stock(i32); }
///
/// impl StateMachine for Stock {
///     type Command = i32;
///     type Reply = bool;
///
///     fn apply(&mut self, change: i32) -> bool {
///         let is_possible = self.0 + change >= 0;
///         self.0 += if is_possible { change } else { 0 };
///         is_possible
///     }
/// }
///
/// orders([5, -3, -4, 2], "the stock is never negative", |stock: &Stock| stock.0 >= 0)
///     .assert_holds();
/// ```
pub fn orders<S: StateMachine, H: Holds>(
    commands: impl IntoIterator<Item = S::Command>,
    property: &'static str,
    holds: impl Fn(&S) -> H + Send + Sync + 'static,
) -> ClusterModel<Applying<S>, NoGhost> {
    let commands: Vec<_> = commands.into_iter().collect();
    let model = ClusterModel::new("orders", vec![Applying(PhantomData)], NoGhost)
        .describe("the commands in every order, with a snapshot and a restore after each")
        .simulates(&format!(
            "one state machine, and {} commands",
            commands.len()
        ));
    let model = (commands.into_iter()).fold(model, |model, command| model.client([command]));
    model
        .always(of_nodes(property), move |nodes| {
            let mut running = nodes.iter().filter_map(|node| node.up());
            running.all(|node| holds(&node.volatile).holds())
        })
        .always(of_nodes(RESTORES), move |nodes| {
            let mut running = nodes.iter().filter_map(|node| node.up());
            let fault = running.find_map(|node| encode(&node.volatile).err());
            fault.map_or(Ok(()), |fault| require!(false, "{fault}"))
        })
}

/// Makes `orders(..).main()` a program with commands such as `check` and `trace`, but not `serve`.
impl<S: StateMachine> Main for ClusterModel<Applying<S>, NoGhost> {
    fn main_with(self, others: impl IntoIterator<Item = Check>) -> ExitCode {
        cli::Main::main_with(self, others)
    }
}

#[cfg(test)]
mod tests {
    use quorate_checker::prelude::*;

    use super::*;

    state! {
        #[derive(Default)] struct Queue(Vec<u8>);
        #[derive(Default)] struct Mixed(u32);
        #[derive(Default)] struct Cached { sum: u8, #[serde(skip)] last: u8 }
    }

    impl StateMachine for Queue {
        type Command = u8;
        type Reply = usize;

        fn apply(&mut self, item: u8) -> usize {
            self.0.push(item);
            self.0.len()
        }
    }

    impl StateMachine for Mixed {
        type Command = u32;
        type Reply = ();

        fn apply(&mut self, digit: u32) {
            self.0 = (3 * self.0 + digit) % 101;
        }
    }

    impl StateMachine for Cached {
        type Command = u8;
        type Reply = ();

        fn apply(&mut self, term: u8) {
            self.sum += term;
            self.last = term;
        }
    }

    #[test]
    fn a_rule_that_holds_in_every_order_passes() {
        orders(1..=8, "it stays small", |mixed: &Mixed| mixed.0 < 101).assert_holds();
    }

    #[test]
    #[should_panic(expected = "no countdown")]
    fn a_mistake_in_a_single_order_is_found() {
        orders(1..=4, "no countdown", |queue: &Queue| {
            queue.0 != [4, 3, 2, 1]
        })
        .assert_holds();
    }

    #[test]
    #[should_panic(expected = "it holds [2, 1]")]
    fn a_rule_can_say_why_it_is_false() {
        let is_sorted = |Queue(items): &Queue| require!(items.is_sorted(), "it holds {items:?}");
        orders(1..=2, "sorted", is_sorted).assert_holds();
    }

    #[test]
    #[should_panic(expected = "does not survive its encoding")]
    fn a_field_that_a_snapshot_loses_is_found() {
        orders([1, 2], "anything goes", |_: &Cached| true).assert_holds();
    }
}
