//! The causal store: questions and answers over links that deliver the answer first, and a client that
//! changes members.

use super::{DemoCluster, Result, TIMEOUT, cannot, check_reply, eventually, words, wrong};
use crate::remote::{Remote, display};
use crate::resp::Value;
use quorate_machine::NodeId;
use std::time::Instant;

const ASKS: NodeId = NodeId(0);
const ANSWERS: NodeId = NodeId(1);
const READS: NodeId = NodeId(2);
/// The number of questions.
const QUESTIONS: usize = 20;

pub(super) fn show(cluster: &mut DemoCluster) -> Result {
    say!(
        "Three processes, each with its own journal in {}. Each answers at once, and none shows an effect \
         before its cause.",
        cluster.directory.display()
    );
    cluster.start_all()?;

    say!(
        "\nThe link between n0 and n2 is cut, and both reach n1. An answer written at n1 may arrive at n2 \
         before the question, which n1 forwards a little later."
    );
    cluster.cut_between(ASKS.into(), READS.into())?;
    let started = Instant::now();
    let mut tally = Tally::default();
    for number in 0..QUESTIONS {
        one_question(cluster, number, &mut tally)?;
    }
    report!(
        started,
        "{QUESTIONS} questions at n0, answered at n1, read at n2: {} times the question arrived before \
         its answer, {} times both together, {} times the answer without the question; {} times n2 \
         delayed an answer",
        tally.question_first,
        tally.together,
        tally.answer_alone,
        tally.held
    );
    if tally.answer_alone > 0 {
        return Err("an answer was seen before its question".into());
    }

    say!(
        "\nA client writes at n0 and moves to n2, which is partitioned. With the client's session, n2 \
         refuses to return a value older than the client has seen; without it, n2 returns what it has."
    );
    cluster.heal()?;
    moving_client(cluster)?;

    say!(
        "\nn1 is killed (SIGKILL) and restarts. It recovers its journal, and receives the writes that it \
         missed."
    );
    cluster.kill(ANSWERS)?;
    cluster.expect(ASKS, "SET news much", "OK")?;
    cluster.start(ANSWERS, None)?;
    cluster.await_reply(ANSWERS, "GET news", "much")?;
    let last = format!("answer-{}", QUESTIONS - 1);
    cluster.expect(ANSWERS, &format!("GET {last}"), "yes")?;
    cluster.terminate_all()
}

/// The reader's observations.
#[derive(Default)]
struct Tally {
    question_first: usize,
    together: usize,
    answer_alone: usize,
    /// The number of questions during which an update waited for its causes.
    held: usize,
}

/// Writes a question at one node and its answer at another that has read the question, and reads both at the
/// third.
fn one_question(cluster: &DemoCluster, number: usize, tally: &mut Tally) -> Result {
    let (question, answer) = (format!("question-{number}"), format!("answer-{number}"));
    cluster.require(ASKS, &format!("SET {question} well?"), "OK")?;
    cluster.poll(ANSWERS, &format!("GET {question}"), "well?")?;
    cluster.require(ANSWERS, &format!("SET {answer} yes"), "OK")?;
    let mut is_held = false;
    let mut is_question_first = false;
    let request = format!("{READS}: GET {answer}");
    eventually(&request, "yes", || {
        is_held |= cluster.status_line(READS, "held")? != "0";
        // Read the answer first: if it is there, the question must be too.
        let has_answer = cluster.text(READS, &format!("GET {answer}"))? == "yes";
        let has_question = cluster.text(READS, &format!("GET {question}"))? == "well?";
        is_question_first |= has_question && !has_answer;
        if has_answer && !has_question {
            tally.answer_alone += 1;
        }
        Ok(if has_answer {
            Ok(())
        } else {
            Err("(nothing)".to_string())
        })
    })?;
    tally.held += usize::from(is_held);
    tally.question_first += usize::from(is_question_first);
    tally.together += usize::from(!is_question_first);
    Ok(())
}

/// A client that changes members reads its own writes, or gets an error.
fn moving_client(cluster: &DemoCluster) -> Result {
    cluster.require(ASKS, "SET colour green", "OK")?;
    cluster.poll(READS, "GET colour", "green")?;
    cluster.cut(READS)?;
    let mut client = connect(cluster, ASKS)?;
    expect_reply(&mut client, ASKS, "SET colour blue", "OK")?;
    let session = display(&call(&mut client, "SESSION")?);
    cluster.expect(READS, "GET colour", "green")?;
    let mut client = connect(cluster, READS)?;
    expect_reply(&mut client, READS, &format!("SESSION {session}"), "OK")?;
    expect_reply(&mut client, READS, "GET colour", "UNANSWERED")?;
    cluster.heal()?;
    let started = Instant::now();
    let question = format!("{READS}: GET colour, with the session");
    eventually(&question, "blue", || {
        let reply = display(&call(&mut client, "GET colour")?);
        match reply.as_str() {
            // The write has not arrived yet, and no older value is returned.
            "blue" => Ok(Ok(())),
            reply if reply.starts_with("UNANSWERED") => Ok(Err(reply.into())),
            _ => Err(wrong(&question, "blue", &reply)),
        }
    })?;
    report!(started, "{question} -> blue");
    Ok(())
}

fn connect(cluster: &DemoCluster, node: NodeId) -> Result<Remote> {
    let address = cluster.configuration.clients.get(&node).copied();
    let address = address.ok_or_else(|| format!("{node} has no address for clients"))?;
    Remote::connect(address, TIMEOUT).map_err(cannot(&format!("connect to {node}")))
}

fn call(client: &mut Remote, command: &str) -> Result<Value> {
    client
        .ask(&words(command))
        .map_err(cannot(&format!("ask {command}")))
}

/// Sends a command on this connection, and expects `expected`.
fn expect_reply(client: &mut Remote, node: NodeId, command: &str, expected: &str) -> Result {
    let started = Instant::now();
    let reply = call(client, command)?;
    // The text of a session is too long to print.
    let shown = command
        .strip_prefix("SESSION")
        .map_or(command, |_| "SESSION …");
    check_reply(started, node, shown, &reply, expected)
}
