//! The exercises, with their questions and their solutions.

use super::patch::Patch;

/// An algorithm in `src/papers`.
#[derive(Debug)]
pub struct Paper {
    /// The name for people.
    pub title: &'static str,
    /// The name of its module, and so of its file.
    pub module: &'static str,
    /// The folder of its models, from the root of the repository.
    pub model: &'static str,
    /// The properties among which the student chooses, each as its name and perhaps its meaning.
    pub properties: &'static [&'static str],
}

/// A paper's algorithm without one rule.
#[derive(Debug)]
pub struct Exercise {
    /// The name of the student's folder. Like the title, it must not give the rule away.
    pub name: &'static str,
    /// The subject, in a few words.
    pub title: &'static str,
    /// The algorithm.
    pub paper: &'static Paper,
    /// The change that takes the rule out.
    pub patch: Patch,
    /// The behaviour of the patched code, and the model in which it runs.
    pub question: &'static str,
    /// The paper's models that a fix must pass. The patched code fails the first.
    pub models: &'static [&'static str],
    /// True if the patched code acts on messages that correct code ignores. The models then keep
    /// those messages, which makes them larger.
    pub keeps_obsolete: bool,
    /// The name of the property that the patched code violates.
    pub violates: &'static str,
    /// The run that fails, and why the rule prevents it.
    pub solution: &'static str,
}

const PAXOS: Paper = Paper {
    title: "Paxos",
    module: "paxos",
    model: "models/papers/src/paxos_paper",
    properties: &[
        "only a single value is chosen: no two processes learn different values",
        "every call returns: once faults end, each client is told the value",
    ],
};

const RAFT: Paper = Paper {
    title: "Raft",
    module: "raft",
    model: "models/papers/src/raft_paper",
    properties: &[
        "Election Safety: no two servers lead the same term",
        "Log Matching: logs that share an entry are equal up to it",
        "Leader Completeness: a leader has all entries that earlier terms committed",
        "State Machine Safety: no two servers apply different entries at one index",
        "every call returns: once faults end, no client is left waiting",
    ],
};

const PBFT: Paper = Paper {
    title: "PBFT",
    module: "pbft",
    model: "models/papers/src/pbft_paper",
    properties: &[
        "Agreement: correct replicas execute the same request at each number",
        "linearizable: the results are those of a single counter",
        "every call returns: once faults end, no client is left waiting",
    ],
};

const EPIDEMICS: Paper = Paper {
    title: "Epidemics",
    module: "epidemics",
    model: "models/papers/src/epidemics_paper",
    properties: &[
        "a replaced value never returns: a site does not go back to an old value",
        "all sites converge: once updates and faults end, all copies become equal",
        "rumors die out: in the end, no site has a hot rumor",
    ],
};

const CAP: Paper = Paper {
    title: "The CAP store",
    module: "cap_store",
    model: "models/papers/src/cap_store",
    properties: &[
        "a version names one value: no two writes of a key get the same version",
        "linearizable: the replies are those of a single copy",
        "every call returns: once faults end, no client is left waiting",
    ],
};

/// All exercises, the easiest first. The number of an exercise is its position here, from 1.
pub static EXERCISES: [Exercise; 10] = [
    Exercise {
        name: "votes",
        title: "granting a vote",
        paper: &RAFT,
        patch: Patch(include_str!("patches/votes.diff")),
        question: "A server grants its vote to every candidate of its term whose log is good \
            enough. Three servers hold elections for two terms, and one of them may crash.",
        models: &["elections", "two-terms"],
        keeps_obsolete: true,
        violates: "Election Safety",
        solution: "Two servers stand in the same term, and each gets a second vote, which is a \
            majority. Any two majorities share a server. So if each server votes for one \
            candidate in a term, at most one candidate wins it (§5.2).",
    },
    Exercise {
        name: "acceptors",
        title: "accepting a proposal",
        paper: &PAXOS,
        patch: Patch(include_str!("patches/acceptors.diff")),
        question: "An acceptor accepts every proposal that reaches it. There are three \
            processes, and two clients propose A and B. Messages may be late.",
        models: &["two-proposers"],
        keeps_obsolete: true,
        violates: "only a single value is chosen",
        solution: "Both proposers finish phase 1 before anything is accepted, so each proposes \
            its own value, and a majority accepts first one and then the other. The report in a \
            promise stays true only if the acceptor refuses all lower numbers from then on (P1a \
            in §2.2).",
    },
    Exercise {
        name: "deletions",
        title: "deleting a key",
        paper: &EPIDEMICS,
        patch: Patch(include_str!("patches/deletions.diff")),
        question: "A site deletes a key by removing it from its database. There are two sites. \
            A client writes a key at one of them, and then deletes it there.",
        models: &["deletion"],
        keeps_obsolete: false,
        violates: "a replaced value never returns",
        solution: "To a site that has forgotten the key, the old value is news, so the other \
            site infects it again. The sites still converge, but on the deleted value. A deletion \
            must be an update with a timestamp of its own, a death certificate, which spreads and \
            wins like any other (§2).",
    },
    Exercise {
        name: "timeouts",
        title: "a proposer's timeout",
        paper: &PAXOS,
        patch: Patch(include_str!("patches/timeouts.diff")),
        question: "A proposer that times out sends its last request again, since that may have \
            been lost. There are three processes, and two clients propose A and B.",
        models: &["two-proposers", "one-proposer"],
        keeps_obsolete: false,
        violates: "every call returns",
        solution: "Nothing unsafe happens. But once a majority has promised a higher number, it \
            ignores the request however often that is repeated. The proposer must abandon its \
            proposal, and begin phase 1 again with a new number (§2.2).",
    },
    Exercise {
        name: "replies",
        title: "the client's result",
        paper: &PBFT,
        patch: Patch(include_str!("patches/replies.diff")),
        question: "A client returns the result of the first signed reply to its request. There \
            are four replicas, of which one backup is Byzantine, and the client adds 1 to the \
            counter.",
        models: &["byzantine-backup"],
        keeps_obsolete: false,
        violates: "linearizable",
        solution: "The correct replicas agree, but the Byzantine one replies first, with a result \
            that it has made up. A signature shows who has replied, and not that the reply is \
            true. Among f + 1 replicas with the same result, at least one is correct (§4.1).",
    },
    Exercise {
        name: "proposals",
        title: "the value of a proposal",
        paper: &PAXOS,
        patch: Patch(include_str!("patches/proposals.diff")),
        question: "With the promises of a majority, a proposer proposes the value that its client \
            wants. There are three processes, and two clients propose A and B. Is a late or a \
            lost message needed for anything to go wrong?",
        models: &["two-proposers"],
        keeps_obsolete: false,
        violates: "only a single value is chosen",
        solution: "One value is chosen, and afterwards a proposer with a higher number has the \
            other chosen too. No message needs to be late or lost. The second majority shares an \
            acceptor with the first, so the chosen value is that of the highest proposal that the \
            promises report, and the proposer must adopt it (P2c in §2.2).",
    },
    Exercise {
        name: "candidates",
        title: "choosing a leader",
        paper: &RAFT,
        patch: Patch(include_str!("patches/candidates.diff")),
        question: "A server gives its one vote of a term to the first candidate that asks. Three \
            servers go through two terms, and a client makes one call. The fix must also hold \
            in a second model, in which two leaders have left different entries behind.",
        models: &["two-terms", "figure-8"],
        keeps_obsolete: false,
        violates: "Leader Completeness",
        solution: "An entry is committed on two servers, and the third, which lacks it, wins the \
            next term. It needs the vote of one of those two, so a voter must refuse a log that \
            is less up to date than its own. The last terms are compared before the lengths, \
            since a long log may consist of entries that were never committed (§5.4.1).",
    },
    Exercise {
        name: "gets",
        title: "answering a get",
        paper: &CAP,
        patch: Patch(include_str!("patches/gets.diff")),
        question: "In the consistent mode, a get asks a majority, and at once returns the newest \
            record among the answers. There are three nodes. One client puts a value, and \
            another gets the key twice, at any nodes.",
        models: &["cp-two-gets"],
        keeps_obsolete: false,
        violates: "linearizable",
        solution: "While the put has reached only one node, the first get sees its record there. \
            The second get asks the other two nodes, and returns the older record. So a get must \
            write its record back to a majority before it replies, as Attiya, Bar-Noy and Dolev \
            do.",
    },
    Exercise {
        name: "executions",
        title: "executing a request",
        paper: &PBFT,
        patch: Patch(include_str!("patches/executions.diff")),
        question: "A replica executes a request as soon as the request has prepared there. Of \
            four replicas, the first primary is Byzantine. It proposes one request to n1, and \
            another to n2 and n3. Replicas may time out, and n1 is the next primary. Can anything \
            go wrong within the first view?",
        models: &["example"],
        keeps_obsolete: false,
        violates: "Agreement",
        solution: "Within one view, two requests cannot both prepare with one number. But if only \
            one replica has prepared, a view change can miss it, and give that number to another \
            request. With 2f + 1 commits, f + 1 correct replicas have prepared, and every quorum \
            of view-change messages includes one of them (§4.2, §4.4).",
    },
    Exercise {
        name: "commits",
        title: "committing an entry",
        paper: &RAFT,
        patch: Patch(include_str!("patches/commits.diff")),
        question: "A leader commits an entry as soon as a majority holds it. Of three servers, \
            n0 has led term 1 and n1 term 2, and each has an entry at index 1 that no other \
            server has. Two more terms follow.",
        models: &["figure-8", "two-terms"],
        keeps_obsolete: false,
        violates: "Leader Completeness",
        solution: "This is Figure 8. n0 leads term 3, copies its entry of term 1 to n2, and \
            commits it. But n1's entry of term 2 makes its log more up to date, so it wins term 4 \
            without the committed entry, and goes on to break State Machine Safety too. A leader \
            counts copies only of entries of its own term, and earlier entries are committed \
            along with those (§5.4.2).",
    },
];
