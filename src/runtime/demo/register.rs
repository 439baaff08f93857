//! The register: a minority of members is killed and restarted. No acknowledged write is lost, and a minority
//! answers no read.

use std::time::{Duration, Instant};

use super::{DemoCluster, Result, TIMEOUT, cannot, time, words, wrong};
use crate::caller::counters::Log;
use crate::caller::{CallError, Caller, Client, Policy};
use crate::remote::display;
use crate::resp::Value;
use quorate_machine::NodeId;
use quorate_protocols::clients::service::Tenant;

const WRITES: u32 = 100;

struct Show<'a> {
    cluster: &'a mut DemoCluster,
    client: Client<'a>,
}

pub(super) fn show(cluster: &mut DemoCluster) -> Result {
    let failed = &cannot("start a client");
    let policy = Policy::of(cluster.configuration.protocol, TIMEOUT);
    let caller = Caller::start(&cluster.configuration, policy, Log::Off).map_err(failed)?;
    let client = caller.client(Tenant(0)).map_err(failed)?;
    Show { cluster, client }.run()
}

impl Show<'_> {
    fn run(&mut self) -> Result {
        let (n0, n1, n2) = (NodeId(0), NodeId(1), NodeId(2));
        say!(
            "Three processes, each with its own journal in {}. Any two of them are a quorum.",
            self.cluster.directory.display()
        );
        self.cluster.start_all()?;

        say!("\nA client reads and writes at any member. Each write is on at least two disks.");
        self.put("colour", "green")?;
        self.get("colour", "green")?;
        self.write_many()?;

        say!("\nOne member is killed (SIGKILL). The other two are still a quorum.");
        self.cluster.kill(n2)?;
        self.put("colour", "blue")?;
        self.get("colour", "blue")?;

        say!("\nIt restarts, and recovers its journal.");
        self.cluster.start(n2, None)?;

        say!(
            "\nAnother member is killed. Now the restarted one is needed, although it missed the last \
             write: a read returns the newest of two answers."
        );
        self.cluster.kill(n0)?;
        self.get("colour", "blue")?;
        self.get(&format!("key-{WRITES}"), &format!("value-{WRITES}"))?;

        say!("\nA second member is killed. One of three is no quorum: reads must not return.");
        self.cluster.kill(n1)?;
        self.get_nothing("colour")?;

        say!("\nBoth restart, and all data is there.");
        self.cluster.start(n0, None)?;
        self.cluster.start(n1, None)?;
        self.get("colour", "blue")?;

        self.cluster.terminate_all()
    }

    fn call(&mut self, command: &str) -> Result<Value> {
        self.cluster.check()?;
        let called = self.client.call(&words(command), TIMEOUT);
        called.map_err(cannot(command))
    }

    fn put(&mut self, key: &str, value: &str) -> Result {
        let started = Instant::now();
        self.call(&format!("SET {key} {value}"))?;
        report!(started, "put {key} {value}");
        Ok(())
    }

    fn get(&mut self, key: &str, written: &str) -> Result {
        let started = Instant::now();
        let read = self.call(&format!("GET {key}"))?;
        if read != Value::Bulk(written.into()) {
            return Err(wrong(&format!("GET {key}"), written, &display(&read)));
        }
        report!(started, "get {key} -> {written}");
        Ok(())
    }

    fn get_nothing(&mut self, key: &str) -> Result {
        let started = Instant::now();
        match self.client.call(&["GET", key], Duration::from_secs(1)) {
            Err(CallError::Unknown | CallError::NotDone(_)) => {
                report!(started, "get {key} -> no answer");
                Ok(())
            }
            Ok(read) => Err(wrong("one of three", "no answer", &display(&read))),
            Err(error) => Err(cannot("read")(error)),
        }
    }

    fn write_many(&mut self) -> Result {
        let started = Instant::now();
        for number in 1..=WRITES {
            let (key, value) = (format!("key-{number}"), format!("value-{number}"));
            self.call(&format!("SET {key} {value}"))?;
        }
        let each = started.elapsed() / WRITES;
        report!(
            started,
            "{WRITES} more writes, one after the other: {} each",
            time(each)
        );
        Ok(())
    }
}
