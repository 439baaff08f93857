//! Async instances: the end of a step, the clock, requests and panics. These tests need the feature
//! `tokio`, so the package `models/libraries` runs them.

use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;

use quorate_hosting::asynchronous::{Disconnected, Packet, Peers, Runtime};
use quorate_hosting::checker::world::NO_PANIC;
use quorate_hosting::prelude::*;
use tokio::sync::watch;
use tokio::task::{spawn_blocking, spawn_local, yield_now};
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const SERVER: NodeId = NodeId(1);

/// The number that a node shows as its view.
type Shown = Rc<Cell<u64>>;
type Task = fn(Peers<u64, u64>, Shown) -> Pin<Box<dyn Future<Output = Fallible>>>;

#[derive(Clone, Debug, PartialEq)]
struct Tick;

/// A call runs the task. A node serves a request by appending its digit to the number that it
/// shows, and replies with the result.
struct Glue(Task);

impl Library for Glue {
    type Instance = (Runtime<u64, u64>, (Peers<u64, u64>, Shown));
    type Call = ();
    type Message = Packet<u64, u64>;
    type Timer = Tick;
    type Durable = ();
    type View = u64;

    const DIGESTS_INPUTS: bool = true;

    fn start(&self, _: Option<()>, io: &mut Io<Self>) -> Fallible<Self::Instance> {
        io.set_timer(Tick, SECOND);
        Runtime::start(io, async |peers| Ok((peers, Shown::default())))
    }

    fn step(
        &self,
        instance: &mut Self::Instance,
        input: Input<Self>,
        io: &mut Io<Self>,
    ) -> Fallible {
        let (runtime, (peers, shown)) = (&mut instance.0, instance.1.clone());
        match input {
            Input::Call(()) => runtime.spawn(io, (self.0)(peers, shown)),
            Input::Message(from, packet) => runtime.receive(io, from, packet, async move |digit| {
                shown.set(shown.get() * 10 + digit);
                Ok(shown.get())
            }),
            Input::Timer(Tick) => {
                io.set_timer(Tick, SECOND);
                runtime.advance(io, SECOND)
            }
        }
    }

    fn on_disconnect(
        &self,
        instance: &mut Self::Instance,
        peer: NodeId,
        io: &mut Io<Self>,
    ) -> Fallible {
        instance.0.disconnect(io, peer)
    }

    fn view(&self, (_, (_, shown)): &Self::Instance) -> u64 {
        shown.get()
    }
}

/// n0 runs the task once, and its clock advances by a second at most `ticks` times.
fn cluster(ticks: u32, task: Task) -> Cluster<Glue> {
    Cluster::new(2, Glue(task))
        .client_at(0..1, [()])
        .timer_budget(pattern!(Tick), ticks)
        .timers_fire_if("only clients time out", |id, _, _| id != SERVER)
}

/// Requires that the node shows each of these numbers in some state, and never another.
fn shows(cluster: Cluster<Glue>, node: u64, numbers: &'static [u64]) -> LibraryWorld<Glue> {
    let mut world = cluster
        .world("test")
        .network(Network::Ordered { resets: 0 })
        .always("no other number", move |state| {
            views(state).all(|(id, shown)| id.0 != node || numbers.contains(shown))
        });
    for number in numbers {
        let name: &str = format!("shows {number}").leak();
        world = world.sometimes(name, move |state| {
            views(state).any(|it| it == (NodeId(node), number))
        });
    }
    world
}

#[test]
fn a_step_lasts_until_all_tasks_wait_and_takes_no_time() {
    let task: Task = |peers, shown| {
        Box::pin(async move {
            let start = Instant::now();
            for _ in 0..500 {
                shown.set(shown.get() + 1);
                spawn_local(yield_now()).await?;
            }
            peers.request(SERVER, 1).await?;
            shown.set(1_000 + u64::try_from(start.elapsed().as_nanos())?);
            Ok(())
        })
    };
    shows(cluster(0, task), 0, &[0, 500, 1_000]).assert_holds();
}

#[test]
fn timers_fire_at_their_deadlines_when_the_clock_advances() {
    let task: Task = |_, shown| {
        Box::pin(async move {
            let start = Instant::now();
            loop {
                sleep(SECOND * 2 / 5).await;
                shown.set(u64::try_from(start.elapsed().as_millis())?);
            }
        })
    };
    let world = shows(cluster(2, task), 0, &[0, 800, 2_000]);
    let premises = world.clone().report().unwrap().premises.concat();
    assert!(premises.contains("clocks"), "{premises}");
    world.assert_holds();
}

#[test]
fn a_late_reply_is_not_taken_for_that_of_an_equal_request() {
    let task: Task = |peers, shown| {
        Box::pin(async move {
            match timeout(SECOND, peers.request(SERVER, 1)).await {
                Ok(reply) => shown.set(reply?),
                Err(_) => shown.set(100 + peers.request(SERVER, 1).await?),
            }
            Ok(())
        })
    };
    shows(cluster(1, task), 0, &[0, 1, 111]).assert_holds();
}

#[test]
fn a_broken_connection_fails_a_request() {
    let task: Task = |peers, shown| {
        Box::pin(async move {
            match peers.request(SERVER, 1).await {
                Ok(reply) => shown.set(reply),
                Err(Disconnected) => shown.set(9),
            }
            Ok(())
        })
    };
    shows(cluster(0, task).notices_broken_connections(), 0, &[0, 1, 9])
        .network(Network::Ordered { resets: 1 })
        .assert_holds();
}

/// A `watch` channel wakes its receivers in a random order.
#[test]
fn messages_leave_in_the_order_of_their_tasks() {
    let task: Task = |peers, _| {
        Box::pin(async move {
            let (sender, receiver) = watch::channel(());
            for digits in [[2, 1], [4, 3]] {
                let (peers, mut receiver) = (peers.clone(), receiver.clone());
                spawn_local(async move {
                    receiver.changed().await.unwrap();
                    digits.into_iter().for_each(|it| peers.send(SERVER, it));
                });
            }
            yield_now().await;
            Ok(sender.send(())?)
        })
    };
    shows(cluster(0, task), 1, &[0, 2, 21, 214, 2143]).assert_holds();
}

#[test]
fn a_task_draws_every_outcome() {
    let task: Task = |_, shown| {
        Box::pin(async move {
            shown.set(1 + choose(3) as u64);
            Ok(())
        })
    };
    shows(cluster(0, task), 0, &[0, 1, 2, 3]).assert_holds();
}

#[test]
fn a_panic_of_a_detached_task_or_a_late_error_is_a_counterexample() {
    let panics: Task = |_, _| {
        Box::pin(async {
            spawn_local(async { panic!("overheated") });
            Ok(())
        })
    };
    let fails: Task = |peers, _| {
        Box::pin(async move {
            peers.request(SERVER, 1).await?;
            Err("overheated".into())
        })
    };
    for task in [panics, fails] {
        let report = shows(cluster(0, task), 0, &[0]).report().unwrap();
        assert_eq!(report.refuted, Some(NO_PANIC.name));
        assert!(report.trace.unwrap().contains("overheated"));
    }
}

#[test]
fn a_thread_gives_no_verdict() {
    let task: Task = |_, _| Box::pin(async { Ok(spawn_blocking(|| ()).await?) });
    let error = shows(cluster(0, task), 0, &[0]).report().unwrap_err();
    assert!(error.to_string().contains("spawn_blocking"), "{error}");
}
