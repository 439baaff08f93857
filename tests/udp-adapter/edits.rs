//! Runs each line of the table in the book's page "Editing your types".
//!
//! A line has an old and a new type. A value of the old type is encoded as a command, a message, a
//! snapshot and a journal, by the code that a deployed node uses, and then read as the new type.

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::ops::Range;
use std::time::Duration;

use quorate_machine::encoding::{decode, encode, encode_unchecked};
use quorate_machine::{
    Data, Durable, Input, Machine, Map, Never, NodeId, Outbox, Output, Seq, Signed, State, Step,
    Value, boot, state, step,
};
use quorate_protocols::consensus::raft::{
    Application as _, Applied, Command, Encoded, Index, Instruction, Previous, RequestId,
    StateMachine, Store, Whole,
};
use quorate_runtime::any_machine::{AnyCall, AnyDurable, AnyMachine, AnyValue, Entry};
use serde::{Deserialize, Serialize};

const PAGE: &str = include_str!("../../models/book/tutorial/edits.md");

/// A value as another program reads it from a datagram or a file.
fn carried<New: Value>(value: &impl Serialize) -> New {
    postcard::from_bytes(&postcard::to_stdvec(value).unwrap()).unwrap()
}

/// A state machine that keeps its latest command.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Slot<T>(T);

impl<T: Data> Data for Slot<T> {}

impl<T: Data + Default> StateMachine for Slot<T> {
    type Command = T;
    type Reply = ();

    fn apply(&mut self, command: T) {
        self.0 = command;
    }
}

/// A machine that stores and sends each call, and reports what it boots with and what it receives.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Keeper<T>(PhantomData<T>);

impl<T: Durable> Machine for Keeper<T> {
    type Call = T;
    type Message = T;
    type Timer = Never;
    type Event = T;
    type Durable = T;
    type Volatile = ();

    fn boot(&self, durable: &mut T, out: &mut Outbox<Self>) {
        out.emit(durable.clone());
    }

    fn on_call(&self, state: &mut State<Self>, call: T, out: &mut Outbox<Self>) {
        state.durable = call.clone();
        out.send(NodeId(1), call);
    }

    fn on_message(&self, _: &mut State<Self>, _: NodeId, message: T, out: &mut Outbox<Self>) {
        out.emit(message);
    }

    fn on_timer(&self, _: &mut State<Self>, _: Never, _: &mut Outbox<Self>) {}

    fn delay(&self, _: &Never) -> Range<Duration> {
        Range::default()
    }
}

fn keeper<T: Durable>() -> AnyMachine {
    AnyMachine::new(Keeper::<T>(PhantomData), NodeId(0), ())
}

/// Writes the changes of a step to `disk`, and returns the next state and the outputs.
fn persist(
    step: Step<AnyMachine>,
    disk: &mut AnyDurable,
) -> (State<AnyMachine>, Vec<Output<AnyMachine>>) {
    let outputs = step.sealed.persist(|entries| {
        entries.iter().for_each(|it| disk.apply(carried(it)));
        Ok::<(), Never>(())
    });
    (step.state, outputs.unwrap())
}

fn reported<T: Value>(outputs: &[Output<AnyMachine>]) -> Option<T> {
    let Output::Event(event) = outputs.first()? else {
        return None;
    };
    event.value.as_ref()?.get().cloned()
}

/// Boots a program from a disk. Returns the state that it finds, or the reason why it stops.
fn recover<T: Durable>(disk: &mut AnyDurable) -> Result<T, String> {
    let machine = keeper::<T>();
    let booted = boot(&machine, disk.clone());
    if let Some(why) = machine.remedy(&booted.state) {
        assert!(booted.sealed.is_clean());
        return Err(why);
    }
    Ok(reported(&persist(booted, disk).1).unwrap())
}

/// The disk and the outputs of a program that has got one call.
fn write<T: Durable>(value: T) -> (AnyDurable, Vec<Output<AnyMachine>>) {
    let machine = keeper::<T>();
    let mut disk = AnyDurable::default();
    let (state, _) = persist(boot(&machine, disk.clone()), &mut disk);
    let value = AnyValue::new(value);
    let call = Input::Call(AnyCall { id: None, value });
    let (_, outputs) = persist(step(&machine, state, call), &mut disk);
    (disk, outputs)
}

/// The value as the new program reads it: from a command, a message, a snapshot and a journal.
fn read_back<Old, New>(old: Old) -> [Result<New, String>; 4]
where
    Old: Durable + Data,
    New: Durable + Data,
{
    let state_of = |whole: Whole<Slot<New>>| match whole.failure() {
        Some(why) => Err(why),
        None => Ok(whole.get().unwrap().0.clone()),
    };
    let command = Instruction::Command(Encoded::command::<Slot<Old>>(&old).unwrap());
    let mut old_member = Whole::<Slot<Old>>::default();
    old_member.execute(&command);
    let mut new_member = Whole::default();
    new_member.execute(&carried(&command));

    let (mut disk, outputs) = write(old.clone());
    let [Output::Send { message, .. }] = &outputs[..] else {
        panic!("{outputs:?}");
    };
    let receiver = keeper::<New>();
    let input = Input::Message {
        from: NodeId(1),
        message: carried(message),
    };
    let received = step(&receiver, boot(&receiver, <_>::default()).state, input);
    let (_, outputs) = persist(received, &mut <_>::default());
    // The reason goes to the log, which `cargo test --test runtime own_protocol` reads.
    let reason = || decode::<New>(&encode(&old).unwrap()).unwrap_err();
    [
        state_of(new_member),
        reported(&outputs).ok_or_else(|| reason().to_string()),
        state_of(carried(&old_member)),
        recover(&mut disk),
    ]
}

/// Requires of each column of a line what the page says. A harmless edit must give `expected`, and
/// a refusal must contain `name`.
fn assert_line(line: &str, results: [Result<bool, String>; 4], name: &str) {
    let start = format!("| {line} |");
    let row = PAGE.lines().find_map(|row| row.strip_prefix(&start));
    let cells = row.unwrap_or_else(|| panic!("the page lacks `{line}`"));
    for (cell, result) in cells.split('|').map(str::trim).zip(results) {
        let is_right = match &result {
            Ok(is_expected) => *is_expected && ["harmless", "not noticed"].contains(&cell),
            Err(why) => cell == "refused" && why.contains(name),
        };
        assert!(is_right, "{line}: the page says {cell}, but {result:?}");
    }
}

/// Declares a test for each line. The old and the new release both name their type `T`.
macro_rules! lines {
    ($($test:ident: $line:literal {
        old { $($old:tt)* } = $written:expr;
        new { $($new:tt)* } $(= $read:expr)?;
        $(names $name:literal;)?
    })*) => {
        $(#[test]
        fn $test() {
            let written = {
                state! { $($old)* }
                $written
            };
            state! { $($new)* }
            let expected: &[T] = &[$($read)?];
            let results = read_back(written).map(|it| it.map(|it: T| expected == [it]));
            assert_line($line, results, concat!($($name)?));
        })*

        #[test]
        fn the_page_has_no_other_lines() {
            let rows = PAGE.lines().filter(|row| row.starts_with("| "));
            assert_eq!(rows.skip(1).count(), [$($line),*].len());
        }
    };
}

state! {
    #[derive(Default)] enum Kind { #[default] Cash, Wire(u64) }
    #[derive(Default)] struct Limits { low: u8, high: Option<u8> }
}

fn seven() -> u8 {
    7
}

lines! {
    new_variant: "Add a variant, anywhere" {
        old { #[derive(Default)] struct T { kind: Kind } } = T { kind: Kind::Wire(30) };
        new {
            #[derive(Default)] struct T { kind: New }
            #[derive(Default)] enum New { Charge(u32), #[default] Cash, Gift(u64), Wire(u64) }
        } = T { kind: New::Wire(30) };
    }
    new_order: "Reorder variants or named fields" {
        old {
            #[derive(Default)] struct T { map: Map<Key, u32>, set: BTreeSet<Key> }
            struct Key { kind: Kind, from: u32, to: u32 }
        } = {
            let kinds = [Kind::Cash, Kind::Wire(1)].into_iter().cycle();
            let keys = kinds.zip(0..1_000).map(|(kind, n)| Key { kind, from: n, to: 2_000 - n });
            T { map: keys.clone().zip(0..).collect(), set: keys.collect() }
        };
        new {
            #[derive(Default)] struct T { set: BTreeSet<Key>, map: Map<Key, u32> }
            struct Key { to: u32, kind: New, from: u32 }
            enum New { Wire(u64), Cash }
        } = {
            let kinds = [New::Cash, New::Wire(1)].into_iter().cycle();
            let keys = kinds.zip(0..1_000).map(|(kind, n)| Key { kind, from: n, to: 2_000 - n });
            T { map: keys.clone().zip(0..).collect(), set: keys.collect() }
        };
    }
    new_optional_field: "Add a named field that has `#[serde(default)]`, or is an `Option`" {
        old { #[derive(Default)] struct T { sum: u8 } } = T { sum: 1 };
        new {
            #[derive(Default)]
            struct T { #[serde(default = "seven")] fee: u8, note: Option<u8>, sum: u8 }
        } = T { fee: 7, note: None, sum: 1 };
    }
    alias: "Rename a field or a variant, with `#[serde(alias = \"old\")]`" {
        old { #[derive(Default)] struct T { kinds: BTreeSet<(Kind, u32)> } } =
            T { kinds: (0..3_000).flat_map(|n| [(Kind::Cash, n), (Kind::Wire(3), n)]).collect() };
        new {
            #[derive(Default)] struct T { #[serde(alias = "kinds")] ways: BTreeSet<(New, u32)> }
            enum New { #[serde(alias = "Cash")] Coins, #[serde(alias = "Wire")] Bank(u64) }
        } = T { ways: (0..3_000).flat_map(|n| [(New::Coins, n), (New::Bank(3), n)]).collect() };
    }
    wider: "Widen a number to at most 64 bits, or put it into an `Option`" {
        old { #[derive(Default)] struct T { sum: u8, fee: u8 } } = T { sum: 200, fee: 0 };
        new { #[derive(Default)] struct T { sum: i64, fee: Option<u8> } } =
            T { sum: 200, fee: Some(0) };
    }
    new_default: "Change the `Default` of the state" {
        old { #[derive(Default)] struct T { kind: Kind, sum: u8 } } = T { sum: 1, ..T::default() };
        new {
            #[derive(Default)] struct T { kind: New, sum: u8 }
            #[derive(Default)] enum New { Cash, #[default] Card }
        } = T { kind: New::Cash, sum: 1 };
    }
    smaller_changes: "Turn a `Vec` into a `Seq` or a `BTreeMap` into a `Map`, or give a \
        struct a `Default`" {
        old {
            #[derive(Default)] struct T { log: Vec<u8>, map: BTreeMap<u8, u8>, limits: Whole }
            #[derive(Default)] #[repr(C)] struct Whole { low: u8, high: Option<u8> }
        } = T { log: vec![2, 1], map: [(1, 2)].into(), limits: Whole { low: 1, high: Some(2) } };
        new { #[derive(Default)] struct T { log: Seq<u8>, map: Map<u8, u8>, limits: Limits } } = T {
            log: Seq::from_iter([2, 1]),
            map: Map::from_iter([(1, 2)]),
            limits: Limits { low: 1, high: Some(2) },
        };
    }
    larger_changes: "Turn a `Seq` into a `Vec` or a `Map` into a `BTreeMap`, or take the \
        `Default` from a struct" {
        old { #[derive(Default)] struct T { limits: Limits } } =
            T { limits: Limits { low: 1, high: Some(2) } };
        new {
            #[derive(Default)] struct T { limits: Whole }
            #[derive(Default)] #[repr(C)]
            struct Whole { #[serde(default)] low: u8, high: Option<u8> }
        } = T { limits: Whole { low: 1, high: Some(2) } };
        names "`limits.low`";
    }
    unused_removed: "Remove a variant that was never stored, or a field that was always 0, \
        `false`, `None` or empty" {
        old { #[derive(Default)] struct T { kind: Kind, note: String, sum: u8 } } =
            T { sum: 1, ..T::default() };
        new {
            #[derive(Default)] struct T { kind: New, sum: u8 }
            #[derive(Default)] enum New { #[default] Cash }
        } = T { kind: New::Cash, sum: 1 };
    }
    variant_removed: "Remove or rename a variant that is stored" {
        old { #[derive(Default)] struct T { kind: Kind } } = T { kind: Kind::Wire(30) };
        new {
            #[derive(Default)] struct T { kind: New }
            #[derive(Default)] enum New { #[default] Cash, Bank(u64) }
        };
        names "`Wire`";
    }
    field_removed: "Remove or rename a field that holds data" {
        old { #[derive(Default)] struct T { rows: Map<u8, Limits> } } =
            T { rows: Map::from_iter([(1, Limits { low: 5, high: None })]) };
        new {
            #[derive(Default)] struct T { rows: Map<u8, New> }
            struct New { #[serde(default)] min: u8, #[serde(flatten)] rest: Rest }
            struct Rest { high: Option<u8> }
        };
        names ".low`";
    }
    new_required_field: "Add a field without a default" {
        old { #[derive(Default)] struct T { sum: u8 } } = T { sum: 1 };
        new { #[derive(Default)] struct T { sum: u8, fee: u8 } };
        names "`fee`";
    }
    other_type: "Give a field a type that its values do not fit" {
        old { #[derive(Default)] struct T { first: u8, sum: u32, last: u8 } } =
            T { first: 1, sum: 300, last: 2 };
        new { #[derive(Default)] struct T { first: u8, sum: u8, last: u8 } };
        names "`sum";
    }
    positions_named: "Turn a tuple into a struct, or a number into an enum" {
        old { #[derive(Default)] struct T { pay: (u8, u8) } } = T { pay: (1, 2) };
        new {
            #[derive(Default)] struct T { pay: Pay }
            #[derive(Default)] struct Pay { to: u8, from: u8 }
        };
        names "`pay";
    }
    statement_edited: "Add or reorder the fields of a signed statement" {
        old { #[derive(Default)] struct T { vote: Option<Signed<Limits>> } } = T {
            vote: Some(Signed { by: NodeId(1), value: <_>::default(), signature: <_>::default() }),
        };
        new {
            #[derive(Default)] struct T { vote: Option<Signed<New>> }
            struct New { high: Option<u8>, low: u8 }
        };
        names "signature no longer holds (reading stopped at `vote";
    }
    new_meaning: "Give a value another meaning, as by swapping the numbers in a tuple" {
        old { #[derive(Default)] struct T { pay: (u8, u8) } } = T { pay: (1, 2) };
        new { #[derive(Default)] struct T { pay: (u8, u8) } } = T { pay: (1, 2) };
    }
}

#[test]
fn a_value_is_not_taken_for_a_default_that_only_looks_like_it() {
    state! {
        struct Voted { voted_for: Option<NodeId> }
        struct Renamed { vote: Option<NodeId> }
        enum Known { Wire(u64), #[serde(other)] Other }
    }
    let voted_for = Some(NodeId(0));
    let error = decode::<Renamed>(&encode(&Voted { voted_for }).unwrap()).unwrap_err();
    assert!(error.to_string().contains("`voted_for`"), "{error}");
    let error = decode::<Known>(&encode(&Kind::Cash).unwrap()).unwrap_err();
    assert!(error.to_string().contains("`Cash`"), "{error}");
}

/// Neither the stack nor the time of a receiver may depend on the nesting of a message.
#[test]
fn deep_values_are_refused() {
    state! {
        enum Old { Leaf { lost: u8 }, Node(Vec<Old>) }
        enum New { Leaf {}, Node(Vec<New>) }
        enum Chain { End, Link(Box<Chain>) }
    }
    let nested = (0..100).fold(Old::Leaf { lost: 1 }, |inner, _| Old::Node(vec![inner]));
    let error = decode::<New>(&encode(&nested).unwrap()).unwrap_err();
    assert!(error.to_string().contains("Leaf.lost`"), "{error}");

    let chain = |length| (0..length).fold(Chain::End, |inner, _| Chain::Link(inner.into()));
    assert_eq!(decode(&encode(&chain(200)).unwrap()), Ok(chain(200)));
    assert!(encode(&chain(300)).is_err());
    assert!(decode::<Chain>(&encode_unchecked(&chain(300))).is_err());
}

#[test]
fn a_log_without_a_snapshot_begins_with_the_default_of_the_release_that_wrote_it() {
    state! { struct Generous(i64); }
    impl Default for Generous {
        fn default() -> Self {
            Self(1_000)
        }
    }
    impl StateMachine for Generous {
        type Command = Order;
        type Reply = i64;

        fn apply(&mut self, order: Order) -> i64 {
            self.0 = StateMachine::apply(&mut Bank(self.0), order);
            self.0
        }
    }
    let mut command = Encoded::command::<Bank>(&Order::Deposit(5)).unwrap();
    assert!(Whole::<Bank>::default().admits(&mut command));
    let mut restarted = Whole::<Generous>::default();
    restarted.execute(&Instruction::Command(command));
    assert_eq!(restarted.get(), Some(&Generous(5)));
}

/// No release stores a field that still has its default, so each must store that default.
#[test]
fn a_third_release_may_change_the_default_of_a_field_that_the_second_has_added() {
    state! {
        #[derive(Default)] struct First { sum: u8 }
        #[derive(Default)] struct Second { sum: u8, #[serde(default)] kind: Kind }
        #[derive(Default)] struct Third { sum: u8, #[serde(default)] kind: New }
        #[derive(Default)] enum New { Cash, #[default] Card }
    }
    let (mut disk, _) = write(First { sum: 1 });
    recover::<Second>(&mut disk).unwrap();
    let kind = New::Cash;
    let expected = Ok(Third { sum: 1, kind });
    assert_eq!(recover(&mut disk), expected);

    // Without an edit, a restart writes nothing. A snapshot has the default too.
    let booted = boot(&keeper::<Third>(), disk);
    assert!(booted.sealed.is_clean());
    let mut snapshot = AnyDurable::default();
    for entry in booted.state.durable.changes_since(&snapshot) {
        snapshot.apply(carried::<Entry>(&entry));
    }
    assert_eq!(recover(&mut snapshot), expected);
}

state! {
    #[derive(Default)] struct Bank(i64);
    enum Order { Deposit(i64), Withdraw { sum: i64, note: String } }
    #[derive(Default)] struct NewBank(i64);
    enum NewOrder {
        Charge(u32),
        Deposit(i64),
        Withdraw { #[serde(default = "seven")] fee: u8, note: String, sum: i64 },
    }
    #[derive(Default)] struct VersionedBank(NewBank);
}

impl StateMachine for Bank {
    type Command = Order;
    type Reply = i64;

    fn apply(&mut self, order: Order) -> i64 {
        self.0 += match order {
            Order::Deposit(sum) => sum,
            Order::Withdraw { sum, .. } => -sum,
        };
        self.0
    }
}

/// The next release of the bank, whose author has not raised the version.
impl StateMachine for NewBank {
    type Command = NewOrder;
    type Reply = i64;

    fn apply(&mut self, order: NewOrder) -> i64 {
        self.0 += match order {
            NewOrder::Charge(sum) => -i64::from(sum),
            NewOrder::Deposit(sum) => sum,
            NewOrder::Withdraw { sum, .. } => -sum,
        };
        self.0
    }
}

impl StateMachine for VersionedBank {
    type Command = NewOrder;
    type Reply = i64;
    const VERSION: u32 = 2;
    const PREVIOUS: Option<Previous<Self>> = Some(Previous::of::<Bank>());

    fn apply(&mut self, order: NewOrder) -> i64 {
        StateMachine::apply(&mut self.0, order)
    }
}

impl From<Bank> for VersionedBank {
    fn from(Bank(balance): Bank) -> Self {
        Self(NewBank(balance))
    }
}

impl TryFrom<NewOrder> for Order {
    type Error = ();

    fn try_from(order: NewOrder) -> Result<Self, ()> {
        match order {
            NewOrder::Charge(_) => Err(()),
            NewOrder::Deposit(sum) => Ok(Self::Deposit(sum)),
            NewOrder::Withdraw { sum, note, .. } => Ok(Self::Withdraw { sum, note }),
        }
    }
}

/// Applies a command of `client`, and returns the balance or the reason why there is none.
fn submit<S: StateMachine<Reply = i64>>(
    store: &mut Store<Whole<S>>,
    client: u64,
    command: S::Command,
) -> Result<i64, Applied<S>> {
    let command = Command::Apply {
        request_id: RequestId::new(client, 1),
        operation: Instruction::Command(Encoded::command::<S>(&command).unwrap()),
    };
    let applied = store.apply(Index(client), &command, 10).unwrap();
    let Applied::Reply(reply) = &applied else {
        return Err(applied);
    };
    Ok(reply.reply::<S>().unwrap())
}

#[test]
fn a_retry_through_another_release_is_never_taken_for_another_command() {
    let withdraw = |sum, length| NewOrder::Withdraw {
        fee: 7,
        note: "n".repeat(length),
        sum,
    };
    let old_form = |order: NewOrder| order.try_into().unwrap();
    let mut old = Store::<Whole<Bank>>::default();
    submit(&mut old, 1, Order::Deposit(100)).unwrap();
    assert_eq!(submit(&mut old, 2, old_form(withdraw(30, 1))), Ok(70));
    assert_eq!(submit(&mut old, 3, old_form(withdraw(10, 2_000))), Ok(60));

    let mut edited: Store<Whole<NewBank>> = carried(&old);
    assert_eq!(submit(&mut edited, 2, withdraw(30, 1)), Ok(70));
    assert_eq!(
        submit(&mut edited, 2, withdraw(31, 1)),
        Err(Applied::Conflict)
    );
    // Of a long command only a hash is kept, and that depends on the release.
    let long = withdraw(10, 2_000);
    assert_eq!(
        submit(&mut edited, 3, long.clone()),
        Err(Applied::Forgotten)
    );
    assert_eq!(submit(&mut edited, 4, NewOrder::Charge(1)), Ok(59));

    let mut versioned: Store<Whole<VersionedBank>> = carried(&old);
    for version in [1, 2] {
        versioned.values.execute(&Instruction::Upgrade(version));
        assert_eq!(submit(&mut versioned, 2, withdraw(30, 1)), Ok(70));
        assert_eq!(
            submit(&mut versioned, 2, withdraw(31, 1)),
            Err(Applied::Conflict)
        );
        assert_eq!(submit(&mut versioned, 3, long.clone()), Ok(60));
    }
    assert_eq!(submit(&mut versioned, 4, NewOrder::Charge(1)), Ok(59));
}

/// A new leader continues a transfer with its own parts, which may have the same lengths.
#[test]
fn the_parts_of_two_releases_form_no_snapshot() {
    state! {
        #[derive(Default)] struct Old { a: String, b: String }
        #[derive(Default)] struct New { b: String, a: String }
    }
    let [a, b] = ["a", "b"].map(|letter| letter.repeat(1_000));
    let mut old = Store::<Whole<Slot<Old>>>::default();
    let command = Encoded::command::<Slot<Old>>(&Old { a, b }).unwrap();
    old.values.execute(&Instruction::Command(command));
    let new: Store<Whole<Slot<New>>> = carried(&old);

    let mut parts = Whole::split(&new);
    assert_eq!(Whole::join(&parts), Some(new));
    let first_part = Whole::split(&old).values.get(&0).cloned();
    parts.values.insert(0, first_part.unwrap());
    assert_eq!(Whole::join(&parts), None);
}
