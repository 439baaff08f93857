//! Signatures: a derived adversary replays and recombines what it has seen, and nobody forges.

use quorate_checker::check::{Report, Settings};
use quorate_checker::engine::ignore_progress;
use quorate_checker::prelude::*;

const GUARD: NodeId = NodeId(0);
const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);
const SHUT: &str = "the vault stays shut";

state! {
    /// n0 opens the vault in the round `round`, for `needs` approvals.
    #[derive(Copy)]
    struct Vault { round: u8, needs: usize, counts: Counts }
    #[derive(Copy)]
    enum Counts { Signers, SignersOfAnyRound, Signatures, DistinctSignatures }
    struct Approve { round: u8 }
    struct Deny { round: u8 }
    struct Minutes(Option<Signed<Approve>>);
    enum Message {
        Approval(Signed<Approve>),
        Denial(Signed<Deny>),
        Minutes { minutes: Box<Signed<Minutes>> },
        Open(Approvals),
    }
    #[derive(Default)]
    struct Volatile { is_open: bool, last: Option<Message> }
}

type Approvals = Vec<Signed<Approve>>;

impl Protocol for Vault {
    type Call = ();
    type Reply = ();
    type Message = Message;
    type Timer = ();
    type Durable = ();
    type Volatile = Volatile;

    const SIGNS: bool = true;

    /// n3 is sent two approvals of round 0, one of them nested. Of round 1, it gets only a denial.
    fn on_start(&self, node: &mut Node<Self>) {
        let approval = node.sign(Approve { round: 0 });
        if node.id == N1 {
            node.send(N3, Message::Approval(approval));
            node.send(N2, Message::Approval(node.sign(Approve { round: 1 })));
        } else if node.id == N2 {
            let minutes = Box::new(node.sign(Minutes(Some(approval))));
            node.send(N3, Message::Minutes { minutes });
            node.send(N3, Message::Denial(node.sign(Deny { round: 1 })));
        }
    }

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        node.reply(id, ());
    }

    fn on_message(&self, node: &mut Node<Self>, _: NodeId, message: Message) {
        if node.id != GUARD {
            return;
        }
        if let Message::Open(approvals) = &message {
            let current = approvals
                .iter()
                .filter(|approval| approval.value.round == self.round);
            let count = match self.counts {
                Counts::Signers => current
                    .map(|approval| approval.by)
                    .collect::<NodeSet>()
                    .len(),
                Counts::SignersOfAnyRound => approvals
                    .iter()
                    .map(|approval| approval.by)
                    .collect::<NodeSet>()
                    .len(),
                Counts::Signatures => current.count(),
                Counts::DistinctSignatures => current.collect::<BTreeSet<_>>().len(),
            };
            node.volatile.is_open |= count >= self.needs;
        }
        node.volatile.last = Some(message);
    }
}

fn vault(nodes: usize, round: u8, needs: usize, counts: Counts) -> ModelOf<Vault> {
    let vault = Vault {
        round,
        needs,
        counts,
    };
    ClusterModel::of("vault", nodes, vault).always(SHUT, |model| {
        model.running().all(|(_, node)| !node.volatile.is_open)
    })
}

fn domains() -> Domains<Message> {
    Domains::new().values([0_u8, 1]).lengths::<Approvals>(0..=3)
}

fn check<P: Protocol>(model: ModelOf<P>) -> Result<Report, String> {
    let model = quorate_checker::tooling::DynModel::from(model);
    let check = Check::holds(move || model.clone());
    Ok(check.run("vault", &Settings::default(), &mut ignore_progress)?)
}

fn opens(round: u8, needs: usize, counts: Counts, domains: Domains<Message>) -> bool {
    let model = vault(4, round, needs, counts).byzantine_from(N3, domains);
    check(model).unwrap().refuted.is_some()
}

#[test]
fn a_signature_of_another_round_is_replayed() {
    assert!(opens(1, 2, Counts::SignersOfAnyRound, domains()));
    assert!(opens(1, 1, Counts::Signers, domains()), "n3 signs itself");
    // n1's approval of round 1 exists but was not seen, and n2's denial is no approval.
    assert!(!opens(1, 2, Counts::Signers, domains()));
}

#[test]
fn a_certificate_is_assembled_from_an_own_a_plain_and_a_nested_signature() {
    assert!(opens(0, 3, Counts::Signers, domains()));
    let longer = domains().values([0_u8]).lengths::<Approvals>(4..=4);
    assert!(!opens(0, 4, Counts::Signers, longer), "n0 signs nothing");
}

#[test]
fn a_received_signature_is_used_even_outside_the_domains() {
    assert!(opens(0, 2, Counts::Signers, domains().values([1_u8])));
    assert!(!opens(0, 3, Counts::Signers, domains().values([1_u8])));
}

#[test]
fn one_statement_is_signed_in_several_ways() {
    let twice = || domains().signatures_per_statement(2);
    assert!(opens(1, 2, Counts::DistinctSignatures, twice()));
    assert!(!opens(1, 2, Counts::Signers, twice()));
    let model = vault(4, 1, 2, Counts::DistinctSignatures).byzantine_from(N3, domains());
    let premises = check(model).unwrap().premises.concat();
    assert!(
        premises.contains("sign a statement in one way"),
        "{premises}"
    );
}

#[test]
fn byzantine_nodes_pool_their_keys() {
    let model = vault(5, 1, 2, Counts::Signers).byzantine_from(3..5, domains());
    assert!(check(model).unwrap().refuted.is_some());
}

#[test]
fn each_narrowing_removes_its_attack_and_is_named_in_the_verdict() {
    assert!(opens(1, 3, Counts::Signatures, domains()));
    let is_of_round_0 = |approve: &Approve| approve.round == 0;
    for (narrowed, words) in [
        (domains().values([0_u8]), "a `u8` is one of {0}"),
        (
            domains().lengths::<Approvals>(1..=2),
            "a `Vec<Signed<Approve>>` has 1 to 2 elements",
        ),
        (
            domains().one_per_signer::<Approvals>(),
            "no node signs twice",
        ),
        (domains().only("round 0", is_of_round_0), "; round 0"),
        (
            domains().sends_if("not to n0", |to, _| to != GUARD),
            "; not to n0",
        ),
    ] {
        let model = vault(4, 1, 3, Counts::Signatures).byzantine_from(N3, narrowed);
        let report = check(model).unwrap();
        assert!(report.refuted.is_none(), "{words}");
        assert!(report.premises.concat().contains(words), "{report:?}");
    }
}

/// n0 remembers its last message, so there is a state for each one, and the initial state.
#[test]
fn exactly_the_messages_that_can_be_built_are_sent() {
    let approvals = 2 + 2; // n3's of both rounds, and those of n1 and n2.
    let denials = 2 + 1;
    let minutes = (1 + approvals) + 1;
    let lists = 1 + 4 + 4 * 4 + 4 * 4 * 4;
    let model = vault(4, 0, 9, Counts::Signers).byzantine_from(N3, domains());
    let states = check(model).unwrap().unique;
    assert_eq!(states, 1 + approvals + denials + minutes + lists);
}

/// An adversary by hand, which needs only the prelude. It changes each message that it has
/// received.
struct Alters(fn(Message) -> Option<Message>);

impl Byzantine<MachineOf<Vault>> for Alters {
    fn forge(
        &self,
        _: NodeId,
        seen: &mut dyn Iterator<Item = Envelope<'_, Message>>,
    ) -> Vec<(NodeId, Message)> {
        let altered = seen.filter_map(|sent| self.0(sent.message.clone()));
        altered.map(|message| (GUARD, message)).collect()
    }
}

#[test]
fn no_handler_sees_an_altered_signed_value() {
    let arrives = |alter| {
        let model = vault(4, 0, 9, Counts::Signers).byzantine(N3.into(), Alters(alter));
        check(model).unwrap().unique > 1
    };
    assert!(arrives(Some));
    assert!(!arrives(|message| {
        let Message::Approval(genuine) = message else {
            return None;
        };
        let mut other_round = genuine.clone();
        other_round.value.round = 1;
        Some(Message::Open(vec![genuine, other_round]))
    }));
    assert!(!arrives(|message| {
        let Message::Approval(genuine) = message else {
            return None;
        };
        Some(Message::Approval(Signed { by: N2, ..genuine }))
    }));
    assert!(!arrives(|message| {
        let Message::Denial(denial) = message else {
            return None;
        };
        Some(Message::Approval(Signed {
            by: denial.by,
            value: Approve { round: 1 },
            signature: denial.signature,
        }))
    }));
}

state! {
    struct Nothing;
    /// Each form that serde has, inside a signature.
    enum Form {
        Unit,
        Pair(bool, ()),
        Set { nodes: BTreeSet<NodeId> },
        Map(BTreeMap<bool, Signed<Flag>>),
    }
    struct Flag(bool, Nothing);
    struct Chain(Option<Box<Chain>>);
}

/// Remembers its last message, of any type.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
#[serde(crate = "serde")]
struct Keeps<M>(std::marker::PhantomData<M>);

impl<M: Data> Data for Keeps<M> {}

impl<M: Data> Protocol for Keeps<M> {
    type Call = ();
    type Reply = ();
    type Message = M;
    type Timer = ();
    type Durable = ();
    type Volatile = Option<M>;

    const SIGNS: bool = true;

    fn on_call(&self, _: &mut Node<Self>, _: CallId, (): ()) {}

    fn on_message(&self, node: &mut Node<Self>, _: NodeId, message: M) {
        node.volatile = Some(message);
    }
}

fn count_messages<M: Data>(domains: Domains<M>) -> Result<usize, String> {
    let model = ClusterModel::of("keeps", 2, Keeps::<M>(std::marker::PhantomData));
    Ok(check(model.byzantine_from(N1, domains))?.unique - 1)
}

#[test]
fn sets_maps_and_tuples_are_signed_as_their_receiver_encodes_them() {
    let (unit, pairs, sets, maps) = (1, 2, 4, 3 * 3);
    let count = count_messages::<Signed<Form>>(Domains::new());
    assert_eq!(count, Ok(unit + pairs + sets + maps));
}

#[test]
fn mistakes_in_the_domains_name_the_type() {
    let error = |domains| {
        let model = vault(4, 0, 9, Counts::Signers).byzantine_from(N3, domains);
        check(model).unwrap_err()
    };
    for (domains, words) in [
        (Domains::new(), "the `u8` in `Approve` in `Signed<Approve>`"),
        (domains().values([0, 1]), "bound `i32`, but no such value"),
        (domains().values::<u8>([]), "`u8` has no value"),
        (domains().lengths::<Deny>(0..=1), "`Deny` does not fit"),
        (
            domains().values(0..=u8::MAX),
            "more than 50000 values of `Vec<Signed<Approve>>`, from 258 of `Signed<Approve>`",
        ),
    ] {
        let error = error(domains);
        assert!(error.contains(words), "{error}");
    }
    let error = count_messages::<Chain>(Domains::new()).unwrap_err();
    assert!(error.contains("`Chain` contains itself"), "{error}");
}

#[test]
fn symmetry_is_refused() {
    let model = vault(4, 0, 9, Counts::Signers).symmetric(NodeSet::from(1..3));
    assert!(check(model).unwrap_err().contains("remove `.symmetric"));
}
