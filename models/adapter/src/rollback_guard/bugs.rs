//! The seeded bugs of the guard. Each is a mistake, and the property that it must break.

use quorate_checker::prefix::N0;
use quorate_checker::prelude::*;
use quorate_machine::Input;
use quorate_udp::rollback_guard::{Call, Guard, Timer};

use super::host::{Host, Op};
use super::properties::{NOT_HEARD, NOT_REFUSED, SETTLES, model};
use super::{copying, lied_to, restoring, resuming, with_liar};

pub(crate) fn add(suite: &mut Suite) {
    of_greetings(suite);
    of_offers(suite);
}

fn of_greetings(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "believes-old-greetings",
            "a greeting from before this start opens a link",
        )
        .changes("Guard::on_message#is_fresh")
        .on_message(|node, _, greeting| {
            if let Some(echo) = &mut greeting.echo {
                echo.start = node.state.volatile.start;
            }
        })
        .breaks(NOT_HEARD, restoring());
    table
        .bug(
            "stores-offer-of-earlier-start",
            "an offer still counts after its sender has been restored, and has greeted again",
        )
        .changes("Guard::challenge")
        .on_message(|node, from, greeting| {
            let link = node.state.volatile.guard.links.get(&from);
            if let (Some(echo), Some(link), Some(_)) = (&mut greeting.echo, link, &greeting.offer) {
                echo.round = link.round;
            }
        })
        .breaks(NOT_HEARD, restoring());
    table
        .bug(
            "believes-unsigned-tokens",
            "a peer can stop a node with a token that it has made up",
        )
        .changes("Guard::is_genuine")
        .on_message(|node, from, greeting| {
            let guard = node.machine.guard(node.state.volatile.start);
            if guard.signer.is_some() && greeting.yours.token.nonce == 0 {
                let unsigned = Guard {
                    signer: None,
                    ..guard
                };
                let message = greeting.clone();
                let input = Input::Message { from, message };
                Host::step_with(&unsigned, node.state, input, node.out);
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(NOT_REFUSED, lied_to())
        .with(with_liar);
    table
        .bug(
            "counts-writes-only",
            "a resumed virtual machine takes a lost write for the one that it has made since",
        )
        .changes("Guard::has")
        .on_message(|node, from, greeting| {
            let latest = node.state.durable.live().tokens.latest;
            if from != N0 && greeting.yours.token.writes == latest.writes {
                greeting.yours.token = latest;
            }
        })
        .breaks(SETTLES, resuming());
}

fn of_offers(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "one-token-a-start",
            "a node offers only the first token of each start, so a copy of a running node passes",
        )
        .changes("Guard::offer")
        .after_step(|node| {
            for link in node.state.volatile.guard.links.values_mut() {
                link.is_pausing |= link.offered.token.writes > 0;
            }
        })
        .on_timer(|_, timer| Handling::ignore_if(matches!(timer, Timer::Pause(_))))
        .breaks(SETTLES, copying());
    let put_back = [Op::Swap, Op::Write, Op::Swap];
    table
        .bug(
            "offers-unacknowledged-writes",
            "a peer that was sent nothing gets a token, and then refuses the right directory",
        )
        .changes("Guard::on_send")
        .on_call(|node, op| {
            let outputs = node.run(Input::Call(op.clone()));
            node.output(outputs);
            let guard = node.machine.guard(node.state.volatile.start);
            for peer in &node.machine.peers {
                Host::step_with(&guard, node.state, Input::Call(Call::Send(*peer)), node.out);
            }
            Handling::Ignore
        })
        .breaks(NOT_REFUSED, nodes(2).client_at(N0, put_back));
    table
        .bug(
            "forgets-earlier-starts",
            "a node knows only the tokens of the last start that has written",
        )
        .changes("Guard::on_call")
        .after_step(|node| node.state.durable.directories[0].tokens.earlier.clear())
        .breaks(
            NOT_REFUSED,
            nodes(2)
                .client_at(N0, [Op::Answer, Op::Write])
                .crashes_of(N0, 1),
        );
}
