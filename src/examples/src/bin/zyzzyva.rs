//! The first slot of Zyzzyva's log (Kotla and others, *Zyzzyva: Speculative Byzantine Fault
//! Tolerance*, SOSP 2007), with signed votes and certificates. The paper's view change loses
//! agreement (Abraham and others, *Revisiting Fast Practical Byzantine Fault Tolerance*, 2017).
//! See "Byzantine nodes" in the book.
//!
//! The node that is called plays the paper's client. Nothing is sent twice: after a loss, the
//! client asks for the next view. Any node may ask for any view, so a Byzantine node can prevent
//! progress for as long as it likes, or for good by asking for the last view.

use quorate::prelude::*;

/// The number of Byzantine nodes that the thresholds allow for.
const F: usize = 1;
/// A client waits twice as long for each further view, up to this many times.
const DOUBLINGS_MAX: u8 = 4;

state! {
    /// The rule by which a new leader chooses between a certificate and F + 1 votes.
    #[derive(Copy)] enum Zyzzyva { CertificateWins, LaterViewWins }

    #[derive(Copy)] struct Vote { view: u32, value: char }
    /// A replica's acknowledgement that it has stored a certificate for this vote.
    struct Commit(Vote);
    /// The latest vote and certificate of a replica when it enters `view`.
    struct Report { view: u32, vote: Option<Vote>, certificate: Option<Votes> }

    enum Message {
        /// From a client: enter this view, and order this value if the choice is free.
        Request(Vote),
        Report(Signed<Report>),
        /// From the leader. The reports justify its choice, and are empty in view 0.
        Order(Vote, Reports),
        Vote(Signed<Vote>),
        /// From a client: a quorum of equal votes.
        Certificate(Votes),
        Commit(Signed<Commit>),
        /// From a client: equal votes of all replicas, which decide at once.
        FastTrack(Votes),
        /// From a client: a quorum of equal commits.
        SlowTrack(Commits),
    }

    #[derive(Default)]
    struct Durable {
        view: u32,
        vote: Option<Vote>,
        certificate: Option<Votes>,
        decided: Option<char>,
    }
    #[derive(Default)]
    struct Volatile {
        /// At a leader that has yet to order: the requested value, and the reports so far.
        leading: Option<(char, Reports)>,
        /// At a client: the requests that wait, and the answers of the replicas in this view.
        waiting: BTreeMap<CallId, char>,
        votes: Votes,
        commits: Commits,
    }
}

type Votes = BTreeSet<Signed<Vote>>;
type Commits = BTreeSet<Signed<Commit>>;
type Reports = BTreeSet<Signed<Report>>;

impl Protocol for Zyzzyva {
    type Call = char; // Proposes a value,
    type Reply = char; // and learns the one that was decided.
    type Message = Message;
    type Timer = u8; // The number of times that the delay has been doubled.
    type Durable = Durable;
    type Volatile = Volatile;

    const SIGNS: bool = true;

    fn on_call(&self, node: &mut Node<Self>, id: CallId, value: char) {
        if let Some(decided) = node.durable.decided {
            return node.reply(id, decided);
        }
        node.volatile.waiting.insert(id, value);
        if node.volatile.waiting.len() == 1 {
            self.request(node, node.durable.view, 0);
        }
    }

    fn on_timer(&self, node: &mut Node<Self>, doublings: u8) {
        let view = node.durable.view.saturating_add(1);
        self.request(node, view, DOUBLINGS_MAX.min(doublings + 1));
    }

    fn delay(&self, doublings: &u8) -> Range<Duration> {
        Duration::from_millis(500 << doublings)..Duration::from_millis(1000 << doublings)
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Message) {
        match message {
            Message::Request(wish) => self.on_request(node, wish),
            Message::Report(report) => self.on_report(node, report),
            Message::Order(vote, reports) => self.on_order(node, from, vote, &reports),
            Message::Vote(vote) => self.on_vote(node, vote),
            Message::Certificate(votes) => self.on_certificate(node, votes),
            Message::Commit(commit) => self.on_commit(node, commit),
            Message::FastTrack(votes) => {
                if let Some(vote) = attested(&votes, node.members.len()) {
                    decide(node, vote.value);
                }
            }
            Message::SlowTrack(commits) => {
                if let Some(Commit(vote)) = attested(&commits, quorum(node)) {
                    decide(node, vote.value);
                }
            }
        }
    }
}

fn quorum(node: &Node<Zyzzyva>) -> usize {
    node.members.len() - F
}

fn leader(node: &Node<Zyzzyva>, view: u32) -> NodeId {
    NodeId(u64::from(view) % node.members.len() as u64)
}

/// The statement in `signed`, if there is only one, and `count` nodes have signed it.
fn attested<T: Data>(signed: &BTreeSet<Signed<T>>, count: usize) -> Option<&T> {
    let statement = &signed.first()?.value;
    let signers: NodeSet = signed.iter().map(|copy| copy.by).collect();
    let is_unanimous = signed.iter().all(|copy| copy.value == *statement);
    (is_unanimous && signers.len() >= count).then_some(statement)
}

/// The signatures in `signed` of this statement.
fn matching<T: Data>(signed: &BTreeSet<Signed<T>>, statement: &T) -> BTreeSet<Signed<T>> {
    let equal = signed.iter().filter(|copy| copy.value == *statement);
    // A Byzantine node can sign one statement in many ways, and must still count only once.
    let by_signer: BTreeMap<NodeId, &Signed<T>> = equal.map(|copy| (copy.by, copy)).collect();
    by_signer.into_values().cloned().collect()
}

fn enter(node: &mut Node<Zyzzyva>, view: u32) {
    if view > node.durable.view {
        node.durable.view = view;
        node.volatile.leading = None;
        node.volatile.votes.clear();
        node.volatile.commits.clear();
    }
}

impl Durable {
    fn may_vote(&self, view: u32) -> bool {
        view >= self.view && self.vote.is_none_or(|vote| vote.view < view)
    }
}

fn decide(node: &mut Node<Zyzzyva>, value: char) {
    let value = *node.durable.decided.get_or_insert(value);
    for id in std::mem::take(&mut node.volatile.waiting).into_keys() {
        node.reply(id, value);
    }
    node.volatile.votes.clear();
    node.volatile.commits.clear();
}

// The replica.
impl Zyzzyva {
    fn send_to_all(self, node: &mut Node<Self>, message: Message) {
        node.broadcast(message.clone());
        self.on_message(node, node.id, message);
    }

    fn on_request(self, node: &mut Node<Self>, wish: Vote) {
        let leader = leader(node, wish.view);
        if wish.view == 0 && leader == node.id && node.durable.may_vote(0) {
            self.send_to_all(node, Message::Order(wish, Reports::new()));
        } else if wish.view > node.durable.view {
            enter(node, wish.view);
            let report = node.sign(Report {
                view: wish.view,
                vote: node.durable.vote,
                certificate: node.durable.certificate.clone(),
            });
            if leader == node.id {
                node.volatile.leading = Some((wish.value, Reports::from([report])));
            } else {
                node.send(leader, Message::Report(report));
            }
        }
    }

    fn on_report(self, node: &mut Node<Self>, report: Signed<Report>) {
        let view = node.durable.view;
        let Some((wish, mut reports)) = node.volatile.leading.take() else {
            return;
        };
        if report.value.view == view && reports.iter().all(|known| known.by != report.by) {
            reports.insert(report);
        }
        if reports.len() == quorum(node) {
            let value = self.safe_value(&reports, quorum(node)).unwrap_or(wish);
            self.send_to_all(node, Message::Order(Vote { view, value }, reports));
        } else {
            node.volatile.leading = Some((wish, reports));
        }
    }

    /// The value that may have been decided in an earlier view, if any, given a quorum of reports.
    fn safe_value(self, reports: &Reports, quorum: usize) -> Option<char> {
        let reports = || reports.iter().map(|report| &report.value);
        // The slow track leaves a certificate in every quorum.
        let certificates = reports().filter_map(|report| report.certificate.as_ref());
        let slow = certificates
            .filter_map(|certificate| attested(certificate, quorum))
            .max();
        // The fast track leaves F + 1 votes for its value, of its own view or of later ones.
        let votes = || reports().filter_map(|report| report.vote);
        let supports =
            |other: &Vote, vote: &Vote| other.value == vote.value && other.view >= vote.view;
        let fast = votes().filter(|vote| votes().filter(|other| supports(other, vote)).count() > F);
        match (slow, fast.max()) {
            (Some(slow), Some(fast)) if self == Self::LaterViewWins && fast.view > slow.view => {
                Some(fast.value)
            }
            (Some(slow), _) => Some(slow.value),
            (None, fast) => fast.map(|vote| vote.value),
        }
    }

    fn on_order(self, node: &mut Node<Self>, from: NodeId, vote: Vote, reports: &Reports) {
        let current = reports
            .iter()
            .filter(|report| report.value.view == vote.view);
        let signers: NodeSet = current.map(|report| report.by).collect();
        let has_quorum = signers.len() == quorum(node) && reports.len() == quorum(node);
        let safe = self.safe_value(reports, quorum(node));
        let is_justified =
            vote.view == 0 || has_quorum && safe.is_none_or(|safe_value| safe_value == vote.value);
        if from == leader(node, vote.view) && is_justified && node.durable.may_vote(vote.view) {
            enter(node, vote.view);
            node.durable.vote = Some(vote);
            self.send_to_all(node, Message::Vote(node.sign(vote)));
        }
    }

    fn on_certificate(self, node: &mut Node<Self>, votes: Votes) {
        if let Some(&vote) = attested(&votes, quorum(node))
            && vote.view == node.durable.view
        {
            node.durable.certificate = Some(votes);
            self.send_to_all(node, Message::Commit(node.sign(Commit(vote))));
        }
    }
}

// The client.
impl Zyzzyva {
    fn request(self, node: &mut Node<Self>, view: u32, doublings: u8) {
        if let Some(&value) = node.volatile.waiting.values().next() {
            node.set_timer(doublings);
            self.send_to_all(node, Message::Request(Vote { view, value }));
        }
    }

    fn on_vote(self, node: &mut Node<Self>, vote: Signed<Vote>) {
        if node.volatile.waiting.is_empty() || vote.value.view != node.durable.view {
            return;
        }
        node.volatile.votes.insert(vote.clone());
        let votes = matching(&node.volatile.votes, &vote.value);
        if votes.len() == node.members.len() {
            self.send_to_all(node, Message::FastTrack(votes));
        } else if votes.len() == quorum(node) {
            self.send_to_all(node, Message::Certificate(votes));
        }
    }

    fn on_commit(self, node: &mut Node<Self>, commit: Signed<Commit>) {
        if node.volatile.waiting.is_empty() || commit.value.0.view != node.durable.view {
            return;
        }
        node.volatile.commits.insert(commit.clone());
        let commits = matching(&node.volatile.commits, &commit.value);
        if commits.len() == quorum(node) {
            self.send_to_all(node, Message::SlowTrack(commits));
        }
    }
}

const AGREEMENT: &str = "no two correct replicas decide differently";
const N0: NodeId = NodeId(0);

/// The messages of n0, which leads view 0 and is the only client, up to `last_view`.
fn domains(last_view: u32) -> Domains<Message> {
    Domains::new()
        .values(0..=last_view)
        .values(['a', 'b'])
        .lengths::<Votes>(3..=4)
        .lengths::<Commits>(3..=3)
        .lengths::<Reports>(0..=0)
        .one_per_signer::<Votes>()
        .only("the votes in a set are equal", |votes: &Votes| {
            attested(votes, 3).is_some()
        })
        .only(
            "n0 sends only its own reports",
            |report: &Signed<Report>| report.by == N0,
        )
}

/// A part of the attacks with two view changes that is small enough for CI.
fn two_changes() -> Domains<Message> {
    let is_recent = |report: &Report| report.vote.is_some_and(|vote| vote.view + 1 == report.view);
    let is_sent = |to: NodeId, message: &Message| match message {
        Message::Order(vote, _) => (vote.value == 'b') == (to == NodeId(3)),
        Message::Request(wish) => wish.value == 'b',
        Message::Report(report) => to == NodeId(report.value.view.into()),
        Message::FastTrack(votes) => votes
            .iter()
            .all(|vote| to == NodeId(vote.value.view.into())),
        _ => false,
    };
    domains(2)
        .lengths::<Commits>(0..=0)
        .only("n0 reports a vote of the view before", is_recent)
        .sends_if(
            "n0 orders `a` at n1 and n2 and `b` at n3, requests `b`, and uses only the fast track",
            is_sent,
        )
}

/// n0 is Byzantine, and may send whatever can be built from `domains`.
fn attacked(name: &str, protocol: Zyzzyva, domains: Domains<Message>) -> ModelOf<Zyzzyva> {
    ClusterModel::of(name, 4, protocol)
        .state_view(|node| {
            let tile = |value: char| Tile::new(value).colour(value.into());
            let vote = |vote: Vote| tile(vote.value).note(format!("view {}", vote.view));
            let decision = |value| tile(value).settled(true);
            StateView::new(format!("view {}", node.durable.view))
                .row("vote", node.durable.vote.map(vote))
                .row("decided", node.durable.decided.map(decision))
        })
        .byzantine_from(N0, domains)
        .always(AGREEMENT, |model| {
            let decided = model.running().filter_map(|(_, node)| node.durable.decided);
            decided.collect::<BTreeSet<_>>().len() <= 1
        })
        .drop_obsolete(
            |_, _| true,
            |sent, receiver| is_obsolete(sent.message, receiver.durable()),
        )
}

/// Requires that some run gets as far as a decision by the leader of the `last_view`, or by any
/// replica if that is n0's view, so that agreement does not hold for lack of decisions.
fn deciding_in(last_view: u32, model: ModelOf<Zyzzyva>) -> ModelOf<Zyzzyva> {
    model.sometimes("the last view decides", move |model| {
        model.running().any(|(id, node)| {
            node.durable.decided.is_some() && (last_view == 0 || id == NodeId(last_view.into()))
        })
    })
}

/// True if `message` can never again affect a replica in this state, or n0, which has no state.
fn is_obsolete(message: &Message, receiver: Option<&Durable>) -> bool {
    match message {
        Message::Order(vote, _) => receiver.is_none_or(|replica| !replica.may_vote(vote.view)),
        Message::Report(report) => {
            receiver.is_some_and(|replica| !replica.may_vote(report.value.view))
        }
        _ => false,
    }
}

fn main() -> ExitCode {
    use Zyzzyva::{CertificateWins, LaterViewWins};
    ClusterModel::of("zyzzyva", 4, LaterViewWins)
        .client_at(NodeId(1), ['a'])
        .timers_fire_if("timers fire only once faults end", |_, _| false)
        .tolerates(0..4, 1)
        .linearizable(|decided: &mut Option<char>, value| *decided.get_or_insert(value))
        .main_with([
            Check::violates(AGREEMENT, || {
                attacked("paper", CertificateWins, two_changes())
            }),
            Check::holds(|| deciding_in(2, attacked("fixed", LaterViewWins, two_changes()))),
            Check::holds(|| deciding_in(0, attacked("first-view", LaterViewWins, domains(0)))),
        ])
}
