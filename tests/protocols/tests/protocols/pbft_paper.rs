//! PBFT as in its paper: the messages with which faulty members could stop all progress.

use quorate_machine::protocol::Member;
use quorate_machine::signatures::Signer;
use quorate_machine::{Input, NodeId, NodeSet, Output, Signature, Signed, State};
use quorate_papers::pbft::{
    Assignment, Certificate, Digest, Durable, Message, Operation, Pbft, PrePrepare, Prepare,
    Request, Sequence, Timer, ViewChange, Volatile,
};

use crate::harness::{give, in_name_of};

type Replica = Member<Pbft>;

/// Accepts every signature. The tests sign only what faulty members could sign or collect.
#[derive(Debug)]
struct Trusting;

impl Signer for Trusting {
    fn sign(&self, _: &[u8]) -> Signature {
        Signature::default()
    }

    fn verify(&self, _: NodeId, _: &[u8], _: &Signature) -> bool {
        true
    }
}

/// Gives a message to a new n1, which is one of four replicas and a backup in view 0.
fn receive(from: u64, message: Message) -> (State<Replica>, Vec<Output<Replica>>) {
    let replica = Member::new(Pbft::default(), NodeId(1), NodeSet::first(4)).with_signer(Trusting);
    let mut state = State {
        durable: Durable::default(),
        volatile: Volatile::default(),
    };
    let from = NodeId(from);
    let outputs = give(&replica, &mut state, Input::Message { from, message });
    (state, outputs)
}

fn request() -> Signed<Request> {
    let request = Request {
        operation: Operation::Read,
        timestamp: 1,
    };
    in_name_of(3, request)
}

fn assignment(sequence: Sequence) -> Assignment {
    Assignment {
        view: 0,
        sequence,
        digest: Digest::Of(request()),
    }
}

fn certificate(sequence: Sequence) -> Certificate {
    let prepares = [2, 3].map(|by| in_name_of(by, Prepare(assignment(sequence))));
    Certificate {
        pre_prepare: in_name_of(0, PrePrepare(assignment(sequence))),
        prepares: prepares.into(),
    }
}

/// True if n1 keeps a view-change message of n3 with these certificates for its new view.
fn is_kept(certificates: &[Certificate]) -> bool {
    let prepared = certificates.iter().cloned().collect();
    let view_change = in_name_of(3, ViewChange { view: 1, prepared });
    let (state, _) = receive(3, Message::ViewChange(view_change));
    !state.volatile.view_changes.is_empty()
}

#[test]
fn a_padded_view_change_is_rejected() {
    assert!(is_kept(&[certificate(1), certificate(2)]));

    let mut signed_again = in_name_of(3, Prepare(assignment(1)));
    signed_again.signature = Signature(vec![1]);
    let of_another_number = in_name_of(1, Prepare(assignment(2)));
    let of_the_primary = in_name_of(0, Prepare(assignment(1)));
    for padding in [signed_again, of_another_number, of_the_primary] {
        let mut padded = certificate(1);
        padded.prepares.insert(padding.clone());
        assert!(!is_kept(&[padded]), "{padding:?}");
    }

    let mut second = certificate(1);
    second.pre_prepare.signature = Signature(vec![1]);
    assert!(!is_kept(&[certificate(1), second]));
}

#[test]
fn a_null_request_is_rejected_outside_a_new_view() {
    let is_accepted = |digest| {
        let mut assignment = assignment(1);
        assignment.digest = digest;
        let (state, _) = receive(
            0,
            Message::PrePrepare(in_name_of(0, PrePrepare(assignment))),
        );
        state.durable.accepted(1).is_some()
    };
    assert!(is_accepted(Digest::Of(request())));
    assert!(!is_accepted(Digest::Null));
}

#[test]
fn a_backup_waits_only_for_a_request_that_it_relays() {
    let message = Message::Request(request());
    let (_, passed_on_by_n2) = receive(2, message.clone());
    assert_eq!(passed_on_by_n2, []);

    let (_, from_the_client) = receive(3, message.clone());
    let to = NodeId(0);
    assert!(from_the_client.contains(&Output::Send { to, message }));
    assert!(from_the_client.contains(&Output::SetTimer(Timer::Suspect(0))));
}
