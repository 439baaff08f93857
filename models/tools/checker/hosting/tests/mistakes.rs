//! A world that needs something which its glue lacks has no verdict, and says what to change.

use std::marker::PhantomData;

use quorate_hosting::Plain;
use quorate_hosting::prelude::*;
use quorate_hosting::replicas::Delivery::{Causal, StatesOnly};
use quorate_hosting::replicas::{Replica, Replicas};

/// Implements `Replica` for a new counter, with no optional methods but the given ones.
macro_rules! counter {
    ($name:ident { $($methods:item)* }) => {
        struct $name(u8);

        impl Replica for $name {
            type Edit = ();
            type Operation = ();
            type State = ();
            type Content = u8;

            fn new(_: NodeId) -> Fallible<Self> {
                Ok(Self(0))
            }

            fn edit(&mut self, (): &(), _: u64) -> Fallible<Option<()>> {
                self.0 += 1;
                Ok(Some(()))
            }

            fn read(&self) -> u8 {
                self.0
            }

            $($methods)*
        }
    };
}

counter!(Bare {});
counter!(Saves {
    fn save(&self) -> Fallible {
        Ok(())
    }
});
counter!(Applies {
    fn apply(&mut self, (): ()) -> Fallible {
        self.0 += 1;
        Ok(())
    }
});

/// Glue with no optional method, whose disk has the type `D` and whose view has the type `V`.
struct Idle<D, V>(PhantomData<(D, V)>);

impl<D: Plain, V: Plain + Default> Library for Idle<D, V> {
    type Instance = ();
    type Call = ();
    type Message = ();
    type Timer = ();
    type Durable = D;
    type View = V;

    fn start(&self, _: Option<D>, _: &mut Io<Self>) -> Fallible {
        Ok(())
    }

    fn step(&self, (): &mut (), _: Input<Self>, _: &mut Io<Self>) -> Fallible {
        Ok(())
    }
}

fn idle<D: Plain, V: Plain + Default>() -> Cluster<Idle<D, V>> {
    Cluster::new(2, Idle(PhantomData)).client([()])
}

#[track_caller]
fn assert_is_advised<L: Library>(world: LibraryWorld<L>, advice: &str) {
    match world.report() {
        Err(CheckError::InvalidWorld(text)) => assert!(text.contains(advice), "{text}"),
        Err(other) => panic!("{other}"),
        Ok(report) => panic!("there is a verdict: {}", report.verdict),
    }
}

#[test]
fn a_missing_method_of_a_replica_is_named() {
    let operations = Replicas::<Bare>::new(2, Causal).edits(2, [()]);
    assert_is_advised(operations.world("apply"), "implement `Replica::apply`");
    let mixed = Replicas::<Applies>::new(2, Causal).edits(2, [()]);
    assert_is_advised(mixed.merges(1).world("save"), "implement `Replica::save`");
    let states = Replicas::<Saves>::new(2, StatesOnly).edits(2, [()]);
    assert_is_advised(
        states.merges(1).world("merge"),
        "implement `Replica::merge`",
    );
}

#[test]
fn settings_that_replicas_cannot_have_are_named() {
    let replicas = || Replicas::<Applies>::new(2, Causal);
    let crashes = replicas().edits(2, [()]).world("crashes").crashes(0..2, 1);
    assert_is_advised(crashes, "remove `crashes`");
    assert_is_advised(replicas().edits(2, []).world("empty"), "an alphabet");
}

#[test]
fn a_missing_method_of_a_library_is_named() {
    let crashes = idle::<u8, ()>().world("durable").crashes(0..2, 1);
    assert_is_advised(crashes, "implement `Library::durable`");
    assert_is_advised(idle::<(), u8>().world("view"), "implement `Library::view`");
    let notices = idle::<(), ()>().notices_broken_connections();
    let resets = notices
        .world("told")
        .network(Network::Ordered { resets: 1 });
    assert_is_advised(resets, "implement `Library::on_disconnect`");
}
