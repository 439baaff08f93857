//! The CAP demonstration: two clusters run the CAP store of `quorate-papers`, one in its consistent
//! mode and one in its available mode, and both are partitioned. The minority of the consistent
//! cluster refuses calls. The available cluster accepts writes on both sides, and the sides return
//! different values until the partition heals.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use quorate_machine::NodeId;
use quorate_machine::protocol::Member;
use quorate_papers::cap::{Call, Cap};
use quorate_runtime::{CallError, Handle, Options, Security, start_protocol};

use super::{
    MEMBERS, Result, SETTLING_MAX, cannot, check_not_stopped, eventually, index, relay, wrong,
};
use crate::command::loopback::free_addresses;

/// The node that is partitioned from the others.
const ALONE: NodeId = NodeId(0);
const OTHER: NodeId = NodeId(1);
const KEY: &str = "colour";

pub(super) fn show(directory: &Path, stop: &AtomicBool) -> Result {
    say!(
        "Two clusters of three nodes run the same code, in its consistent and its available mode.\n\
         The nodes are threads of this process, each with its own journal and UDP socket."
    );
    say!("\nconsistent");
    let consistent = Cluster::start(Cap::CONSISTENT, &directory.join("consistent"), stop)?;
    say!("available");
    let available = Cluster::start(Cap::AVAILABLE, &directory.join("available"), stop)?;

    say!("\nWithout faults, a write reaches every node in both clusters.");
    say!("consistent");
    consistent.expect(OTHER, &put("green"), "OK")?;
    consistent.expect_everywhere("green")?;
    say!("available");
    available.expect(OTHER, &put("green"), "OK")?;
    available.await_everywhere("green")?;

    say!("\n{ALONE} is partitioned from the others in both clusters. Each side gets writes.");
    say!("consistent: the majority serves, and the minority refuses reads and writes");
    consistent.cut();
    consistent.expect(OTHER, &put("blue"), "OK")?;
    consistent.expect(OTHER, &get(), "blue")?;
    consistent.expect_refusal(ALONE, &get())?;
    consistent.expect_refusal(ALONE, &put("red"))?;
    say!("available: both sides serve, and do not see each other's writes");
    available.cut();
    available.expect(OTHER, &put("blue"), "OK")?;
    available.expect(ALONE, &get(), "green")?;
    available.expect(ALONE, &put("red"), "OK")?;
    available.expect(OTHER, &get(), "blue")?;
    available.expect(ALONE, &get(), "red")?;

    say!("\nThe partitions are healed.");
    say!("consistent: every node returns the last acknowledged write");
    consistent.heal();
    consistent.expect_everywhere("blue")?;
    // Red and blue have the same logical time, so the write of the greater node id wins.
    say!("available: the nodes converge to one value, and the acknowledged write of red is lost");
    available.heal();
    available.await_everywhere("blue")?;

    consistent.shut_down()?;
    available.shut_down()
}

fn get() -> Call {
    Call::Get(KEY.into())
}

fn put(value: &str) -> Call {
    Call::Put(KEY.into(), value.into())
}

/// A call at a node, as the narrative shows it.
fn describe(node: NodeId, call: &Call) -> String {
    match call {
        Call::Get(key) => format!("{node}: GET {key}"),
        Call::Put(key, value) => format!("{node}: PUT {key} {value}"),
        Call::Delete(key) => format!("{node}: DELETE {key}"),
    }
}

/// Three embedded nodes. The datagrams to and from [`ALONE`] pass through relays.
struct Cluster<'a> {
    nodes: Vec<Handle<Member<Cap>>>,
    /// True while the relays drop all datagrams.
    is_cut: Arc<AtomicBool>,
    stop: &'a AtomicBool,
}

impl<'a> Cluster<'a> {
    fn start(mode: Cap, directory: &Path, stop: &'a AtomicBool) -> Result<Self> {
        let free = free_addresses(MEMBERS).map_err(cannot("find free addresses"))?;
        let addresses: Vec<SocketAddr> = free.into_iter().map(|(udp, _)| udp).collect();

        // `routes[from][to]` is the address at which the node `from` calls the node `to`.
        let mut routes = vec![addresses.clone(); MEMBERS];
        let is_cut = Arc::default();
        let alone = index(ALONE);
        for other in (0..MEMBERS).filter(|other| *other != alone) {
            let relay = relay::start(addresses[alone], addresses[other], &is_cut);
            let (as_alone, as_other) = relay.map_err(cannot("start a relay"))?;
            routes[other][alone] = as_alone;
            routes[alone][other] = as_other;
        }

        let mut nodes = Vec::new();
        for (node, members) in (0..).map(NodeId).zip(routes) {
            let started = Instant::now();
            let data = directory.join(node.to_string());
            let mut options = Options::new(node, members, data, Security::Trusted).bootstrap();
            // The store gives up by itself. On a busy machine, the runtime must not do so first.
            options.call_timeout = SETTLING_MAX;
            let handle = start_protocol("cap", mode, options);
            nodes.push(handle.map_err(cannot(&format!("start {node}")))?);
            report!(started, "{node} listens at {}", addresses[index(node)]);
        }
        Ok(Self {
            nodes,
            is_cut,
            stop,
        })
    }

    fn cut(&self) {
        let started = Instant::now();
        self.is_cut.store(true, Ordering::SeqCst);
        report!(started, "the links of {ALONE} are cut");
    }

    fn heal(&self) {
        let started = Instant::now();
        self.is_cut.store(false, Ordering::SeqCst);
        report!(started, "all links are restored");
    }

    fn shut_down(self) -> Result {
        let mut nodes = self.nodes.into_iter();
        nodes.try_for_each(|node| node.shutdown().map_err(cannot("stop a node")))
    }

    /// Makes a call once. Returns its reply as text, or the reason why it has none.
    fn call(&self, node: NodeId, call: &Call) -> Result<Result<String, CallError>> {
        check_not_stopped(self.stop)?;
        let record = self.nodes[index(node)].call(call.clone());
        Ok(record.map(|record| match record.value {
            _ if call.is_write() => "OK".into(),
            Some(value) => value,
            None => "nil".into(),
        }))
    }

    /// Repeats a call until it has a reply. On a busy machine, even a node that reaches a majority
    /// may give up.
    fn reply(&self, node: NodeId, call: &Call) -> Result<String> {
        eventually(&describe(node, call), "a reply", || {
            let reply = self.call(node, call)?;
            Ok(reply.map_err(|error| format!("{error:?}")))
        })
    }

    /// Fails unless the first reply to a call is the expected one.
    fn verify(&self, node: NodeId, call: &Call, expected: &str) -> Result {
        let reply = self.reply(node, call)?;
        if reply != expected {
            return Err(wrong(&describe(node, call), expected, &reply));
        }
        Ok(())
    }

    /// Like [`Self::verify`], but prints the reply.
    fn expect(&self, node: NodeId, call: &Call, expected: &str) -> Result {
        let started = Instant::now();
        self.verify(node, call, expected)?;
        report!(started, "{} -> {expected}", describe(node, call));
        Ok(())
    }

    /// Fails unless the node refuses the call, which then has no effect.
    fn expect_refusal(&self, node: NodeId, call: &Call) -> Result {
        let started = Instant::now();
        let request = describe(node, call);
        match self.call(node, call)? {
            Err(CallError::Refused) => report!(started, "{request} -> refused"),
            Err(error) => return Err(wrong(&request, "a refusal", &format!("{error:?}"))),
            Ok(reply) => return Err(wrong(&request, "a refusal", &reply)),
        }
        Ok(())
    }

    /// Fails unless the first reply of every node has this value.
    fn expect_everywhere(&self, value: &str) -> Result {
        let started = Instant::now();
        for node in &self.nodes {
            self.verify(node.id(), &get(), value)?;
        }
        report!(started, "every node: GET {KEY} -> {value}");
        Ok(())
    }

    /// Waits until every node returns this value.
    fn await_everywhere(&self, value: &str) -> Result {
        let started = Instant::now();
        for node in self.nodes.iter().map(Handle::id) {
            eventually(&describe(node, &get()), value, || {
                let reply = self.reply(node, &get())?;
                Ok(if reply == value { Ok(()) } else { Err(reply) })
            })?;
        }
        report!(started, "every node: GET {KEY} -> {value}");
        Ok(())
    }
}
