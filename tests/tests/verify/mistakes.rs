//! Each specification is VIOLATION with the classic mistake of its protocol.
//!
//! A property that survives this mistake is not the one that the protocol is for. Some
//! specifications also have a node that makes up data, or counts an input that it has not kept.

use libtest_mimic::{Failed, Trial};
use quorate_models::specifications;
use quorate_prover::{Specification, Verdict};

use super::progress::trial;

/// An edit of the text of a specification.
struct Mistake {
    specification: &'static str,
    /// A part of the text, which occurs in it once.
    right: &'static str,
    /// The text that takes its place.
    wrong: &'static str,
    /// The actions of a run that violates a property, if a random search does not find one.
    run: &'static str,
}

const UP_TO_DATE: &str = "require last_term(n) < u | last_term(n) = u & last(n) <= i";

/// One mistake or more for each of the [`specifications`].
const MISTAKES: &[Mistake] = &[
    // A get returns without writing back.
    Mistake {
        specification: "quorum-register",
        right: "require t = 0 | write_quorum M. stored(M, o)",
        wrong: "",
        run: "",
    },
    // A participant that has voted yes gives up by itself.
    Mistake {
        specification: "two-phase-commit",
        right: "participant(n) & !in_doubt(n) & !finished(n)",
        wrong: "participant(n) & !finished(n)",
        run: "",
    },
    // A proposer ignores the value that the promises report.
    Mistake {
        specification: "paxos",
        right: "a = 0 & wanted(v) | proposal(a, v)",
        wrong: "wanted(v)",
        run: "",
    },
    // A new leader proposes to abort without phase 1.
    Mistake {
        specification: "paxos-commit",
        right: "open(n, p) & phase_one M. reports_none(M, leading(n), p)",
        wrong: "open(n, p)",
        run: "",
    },
    // A read counts its quorum among the replicas that it believes to be up, so one may do.
    Mistake {
        specification: "quorums",
        right: "enough(l) M. answer(M, o, v, u)",
        wrong: "exists M. answer(M, o, v, u)",
        run: "",
    },
    // A coordinator makes up a delete.
    Mistake {
        specification: "quorums",
        right: "& client_writes(o, l, x)",
        wrong: "& (client_writes(o, l, x) | x = nothing)",
        run: "",
    },
    // A replica confirms a write that it has not stored.
    Mistake {
        specification: "quorums",
        right: "chosen(o, v) & v <= cell(n)",
        wrong: "chosen(o, v)",
        run: "",
    },
    // A replica accepts a ballot below the one that it has promised.
    Mistake {
        specification: "database",
        right: "replica(n) & allows(n, b) & proposed(b, v)",
        wrong: "replica(n) & proposed(b, v)",
        run: "",
    },
    // The ring changes before the new replicas have the data.
    Mistake {
        specification: "ring-change",
        right: " & streamed(stage(n))",
        wrong: "",
        run: "",
    },
    // A node votes for a candidate whose log is behind its own.
    Mistake {
        specification: "raft",
        right: UP_TO_DATE,
        wrong: "",
        run: "",
    },
    Mistake {
        specification: "raft-members",
        right: UP_TO_DATE,
        wrong: "",
        run: "",
    },
    // A replica applies commands as they arrive, without the log.
    Mistake {
        specification: "raft-linearizable",
        right: "applied(i, c)",
        wrong: "true",
        run: "invoke, invoke, perform, perform",
    },
    // A read does not wait for the entries that were committed before its call.
    Mistake {
        specification: "raft-reads",
        right: "require commit(n) <= i ",
        wrong: "",
        run: "",
    },
    // A leader may lack a committed entry.
    Mistake {
        specification: "raft-messages",
        right: " & entry(t, top(n), top_term(n))",
        wrong: "",
        run: "open, open, presume_votes, crown, new_entry, presume_results, decide, \
              presume_votes, crown, new_entry",
    },
    // A new primary ranks logs by their length alone.
    Mistake {
        specification: "vsr",
        right: "(U < u | U = u & I <= i)",
        wrong: "I <= i",
        run: "request, advance, advance, announce, announce, hand_over, hand_over, start, \
              request, publish, follow, acknowledge, acknowledge, decide, \
              advance, advance, announce, announce, hand_over, hand_over, start, inherit",
    },
    // As in the paper, a vote counts although its sender has restarted since.
    Mistake {
        specification: "vsr",
        right: "vote(M, view(n), crashes(n)))",
        wrong: "(exists C. vote(M, view(n), C)))",
        run: "advance, announce, crash, ask, learn, learn, respond, respond, recover, \
              advance, announce, hand_over, crash, ask, learn, learn, respond, respond, recover, \
              request, prepare, acknowledge, acknowledge, decide, advance, hand_over, start",
    },
    // As in the paper, a backup enters a view with only the entries that it has executed.
    Mistake {
        specification: "vsr",
        right: "whole(view(n), i) &",
        wrong: "(exists J. whole(view(n), J)) & i = done(n) &",
        run: "request, prepare, acknowledge, acknowledge, decide, \
              advance, advance, announce, announce, hand_over, hand_over, start, publish, \
              advance, follow, advance, advance, announce, announce, hand_over, hand_over, start",
    },
    // A node answers a read without asking a majority.
    Mistake {
        specification: "strong-store",
        right: "require majority M. report(M, n, r, s)",
        wrong: "",
        run: "",
    },
    // A node runs a command that no client has called.
    Mistake {
        specification: "strong-store",
        right: " & client_calls(c)",
        wrong: "",
        run: "",
    },
    // A message does not advance the clock of its receiver.
    Mistake {
        specification: "lamport",
        right: " & s < t",
        wrong: "",
        run: "",
    },
    // A receiver drops the counts that a message brings.
    Mistake {
        specification: "vector-clock",
        right: "is_larger(entry(v, Q), clock(n, Q), entry(u, Q))",
        wrong: "entry(v, Q) = clock(n, Q)",
        run: "",
    },
    // A message omits the clock, so an update waits only for those of its own origin.
    Mistake {
        specification: "causal",
        right: "require Q != o -> exists C. stamp(o, s, Q, C) & C <= clock(n, Q)",
        wrong: "",
        run: "",
    },
    // The last update to arrive wins.
    Mistake {
        specification: "causal",
        right: "if winner(n, k) < r {",
        wrong: "if true {",
        run: "",
    },
    // A deletion forgets the key, and leaves no death certificate.
    Mistake {
        specification: "epidemics",
        right: "site(t) = n\n    latest(n, k) := t;",
        wrong: "site(t) = n  if x = nil { latest(n, k) := 0 } else { latest(n, k) := t }",
        run: "",
    },
    // A tombstone is freed before all nodes have acknowledged it.
    Mistake {
        specification: "gossip",
        right: " & acknowledged(M, time(w))",
        wrong: "",
        run: "",
    },
    // Of two writes with one time, a node keeps the first to arrive.
    Mistake {
        specification: "gossip",
        right: "O < origin(w) & past",
        wrong: "O != origin(w) & past",
        run: "write, write",
    },
    // A node that holds a write ignores all others, but counts them as received.
    Mistake {
        specification: "gossip",
        right: "(holds(n, w) | hides(n, w))",
        wrong: "(exists V. holds(n, V))",
        run: "",
    },
    // A node makes up a delete.
    Mistake {
        specification: "gossip",
        right: "require requested(w)",
        wrong: "require (requested(w) | tombstone(w))",
        run: "",
    },
    // A proof says on which side each digest goes.
    Mistake {
        specification: "merkle",
        right: "shown(h, r, d) & halves(p, q, r)",
        wrong: "shown(h, r, d) & (halves(p, q, r) | halves(q, p, r))",
        run: "",
    },
    // A new view may assign any batch, whatever the view changes say.
    Mistake {
        specification: "pbft",
        right: "(free(view(n), s) | none_since(n, s, 0))",
        wrong: "true",
        run: "",
    },
    // A replica answers a read before it has executed what it has prepared.
    Mistake {
        specification: "pbft-reads",
        right: " & (prepared(n, S) -> S <= last(n))",
        wrong: "",
        run: "",
    },
    // A client believes a single replica.
    Mistake {
        specification: "pbft-linearizable",
        right: "answers M. answer(M, c, r)",
        wrong: "exists M. answer(M, c, r)",
        run: "",
    },
    // The server executes every copy of a request.
    Mistake {
        specification: "retries",
        right: "!record(n, i, P, R) & ",
        wrong: "",
        run: "",
    },
    // The server takes a request whose record it has freed for a new one.
    Mistake {
        specification: "retries",
        right: " & floor(n, client(i)) <= serial(i)",
        wrong: "",
        run: "",
    },
    // The server appends an item whatever its serial is.
    Mistake {
        specification: "batch",
        right: "    require next(handled(n, b), s)",
        wrong: "",
        run: "",
    },
    // A batcher that restarts numbers its items anew in the same epoch.
    Mistake {
        specification: "batch",
        right: "require epoch(n) < e",
        wrong: "require epoch(n) <= e",
        run: "",
    },
    // A batcher queues another item than that of the call.
    Mistake {
        specification: "batch",
        right: "client_appends(c, x) & ",
        wrong: "",
        run: "",
    },
    // A stale set: a cache still accepts the answer to a fetch from before an invalidation.
    Mistake {
        specification: "cache",
        right: "require !fetching(n, k, R) | v <= floor(n, k) | has_since(n, k, v)",
        wrong: "",
        run: "",
    },
    // The age of a value counts from the store's answer, and not from the request.
    Mistake {
        specification: "cache",
        right: "age(n, k) := waited(n, k)",
        wrong: "age(n, k) := 0",
        run: "ask, serve, put, execute, tick, receive, get, return_cached",
    },
    // A cache makes up a put.
    Mistake {
        specification: "cache",
        right: "require client_puts(c, k, x) & ",
        wrong: "require ",
        run: "",
    },
    // A late "alive" overrides a suspicion or a death.
    Mistake {
        specification: "swim",
        right: "rumour(m, i, s) & is_news(n, m, i, s)",
        wrong: "rumour(m, i, s) & (is_news(n, m, i, s) | s = alive)",
        run: "",
    },
    // The resource accepts any token.
    Mistake {
        specification: "lease",
        right: " & (fence(n) < t | fence(n) = t & last(n) < k)",
        wrong: "",
        run: "ask, lend, acquire, begin_write, stop, ask, lend, acquire, begin_write, \
              accept, accept",
    },
    // A holder does not allow for the drift.
    Mistake {
        specification: "lease",
        right: "d < short_term",
        wrong: "d < term",
        run: "ask, lend, acquire, tick, tick, tick, expire, ask, lend, acquire",
    },
    // A side needs only a majority of the nodes that it reaches, which every side has.
    Mistake {
        specification: "split-brain",
        right: " & winning(s) M. on_side(w, n, M)",
        wrong: "",
        run: "notice, notice, tick, stay, stay, serve, wait, tick, take_over",
    },
    // A new report counts at once, although copies of the old one are left.
    Mistake {
        specification: "split-brain",
        right: " & max_age < d",
        wrong: "",
        run: "notice, notice, notice, notice, send, receive, stay, serve, notice, stay, wait, \
              tick, take_over",
    },
];

pub(super) fn tests() -> Vec<Trial> {
    let test = |specification: &'static Specification| {
        let name = format!(
            "proofs::{} is unsafe with its mistake",
            specification.name()
        );
        trial(name, move || is_unsafe_with_each_mistake(specification))
    };
    let all = specifications().into_iter();
    all.map(|built_in| test(built_in.specification)).collect()
}

fn is_unsafe_with_each_mistake(specification: &Specification) -> Result<(), Failed> {
    let name = specification.name();
    let own = || {
        MISTAKES
            .iter()
            .filter(|mistake| mistake.specification == name)
    };
    if own().next().is_none() {
        return Err(format!("add the classic mistake of {name} to {}", file!()).into());
    }
    for mistake in own() {
        let Mistake { right, wrong, .. } = mistake;
        if specification.text().matches(right).count() != 1 {
            return Err(format!("`{right}` must occur exactly once in {name}.spec").into());
        }
        // The proof is left out, since a run that breaks only one of its invariants shows nothing.
        let text = specification.text().replace(right, wrong);
        let proof = match mistake.run {
            "" => String::new(),
            actions => format!("run [mistake] {actions}"),
        };
        let report = specification.with_texts(&text, &proof).prove()?;
        if report.verdict() != Verdict::Violation {
            return Err(format!("with `{wrong}` in place of `{right}`: {report}").into());
        }
    }
    Ok(())
}
