//! The embedded bank on its second day: a lost disk, a new member, restarts and an upgrade.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate::server::command::loopback::free_addresses;
use tempfile::TempDir;

/// The settings of a cluster, in the folder `try` of a temporary one.
struct Cluster {
    folder: TempDir,
}

/// A process of `teller`, and the thread that makes deposits of 1 at it.
struct Teller {
    process: Child,
    is_stopping: Arc<AtomicBool>,
    load: Option<JoinHandle<u64>>,
}

impl Cluster {
    fn init() -> Self {
        let folder = TempDir::new().unwrap();
        let cluster = Self { folder };
        let hosts = format!("--host {} ", free_host()).repeat(3);
        cluster.operate(&format!("init try {hosts}"));
        // Snapshots are then taken and sent all the time.
        for id in 0..3 {
            let path = cluster.folder.path().join(format!("try/n{id}.toml"));
            let text = fs::read_to_string(&path).unwrap();
            fs::write(path, format!("snapshot_entries = 50\n{text}")).unwrap();
        }
        cluster
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_teller"));
        command
            .current_dir(&self.folder)
            .args(line.split_whitespace());
        command
    }

    /// Runs an operator's command, which must succeed, and returns its output.
    #[track_caller]
    fn operate(&self, line: &str) -> String {
        let output = self.command(line).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Waits until `count` members have these words in their status.
    #[track_caller]
    fn await_status(&self, words: &str, count: usize) {
        let started = Instant::now();
        loop {
            let output = self
                .command("status --config try/n0.toml")
                .output()
                .unwrap();
            let status = String::from_utf8(output.stdout).unwrap();
            if status.matches(words).count() == count {
                return;
            }
            assert!(started.elapsed().as_secs() < 60, "no {words} in {status}");
            thread::sleep(Duration::from_millis(100));
        }
    }

    fn start(&self, run: &str, id: usize) -> Teller {
        let mut command = self.command(&format!("{run} try/n{id}.toml"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let mut input = process.stdin.take().unwrap();
        let mut replies = BufReader::new(process.stdout.take().unwrap()).lines();
        let is_stopping = Arc::new(AtomicBool::new(false));
        let is_asked = Arc::clone(&is_stopping);
        let load = thread::spawn(move || {
            let mut deposits = 0;
            while !is_asked.load(Ordering::Relaxed) {
                // The transfer lacks funds. Version 2 still counts it, in the field that it adds.
                writeln!(input, "Deposit 1 1\nTransfer {} 1 1", deposits + 2).unwrap();
                assert!(replies.next().unwrap().unwrap().starts_with("Ok("));
                assert!(replies.next().unwrap().unwrap().contains("insufficient"));
                deposits += 1;
            }
            deposits
        });
        Teller {
            process,
            is_stopping,
            load: Some(load),
        }
    }
}

impl Teller {
    /// Ends the input, and returns the number of acknowledged deposits.
    fn stop(&mut self) -> u64 {
        self.is_stopping.store(true, Ordering::Relaxed);
        let deposits = self.load.take().unwrap().join().unwrap();
        assert!(self.process.wait().unwrap().success());
        deposits
    }
}

impl Drop for Teller {
    fn drop(&mut self) {
        let _ = (self.process.kill(), self.process.wait());
    }
}

#[test]
fn no_deposit_is_lost_or_repeated_through_replace_join_restarts_an_upgrade_and_an_import() {
    let cluster = Cluster::init();
    let mut tellers: Vec<Teller> = (0..3).map(|id| cluster.start("run", id)).collect();
    cluster.await_status(": ready", 3);

    let mut deposits = tellers[1].stop();
    fs::remove_dir_all(cluster.folder.path().join("try/n1")).unwrap();
    cluster.operate("bootstrap --replacing --config try/n1.toml");
    tellers[1] = cluster.start("run", 1);
    cluster.operate("replace 1 --config try/n1.toml");

    cluster.operate(&format!("extend try --host {}", free_host()));
    for teller in &tellers {
        let id = teller.process.id();
        let hang_up = Command::new("sh")
            .args(["-c", &format!("kill -HUP {id}")])
            .status();
        assert!(hang_up.unwrap().success());
    }
    tellers.push(cluster.start("run", 3));
    cluster.operate("join 3 --config try/n0.toml");

    for run in ["run", "run-version-2"] {
        for (id, teller) in tellers.iter_mut().enumerate() {
            cluster.await_status(": ready", 4);
            cluster.await_status("state_version 1", 4);
            deposits += teller.stop();
            *teller = cluster.start(run, id);
        }
    }
    cluster.await_status("state_version 2", 4);
    thread::sleep(Duration::from_secs(2));
    cluster.await_status("differing {}", 4);

    // The old program refuses the upgraded journal, and `serve` replaces it one member at a time.
    let mut servers = Vec::new();
    for (id, teller) in tellers.iter_mut().enumerate() {
        cluster.await_status(": ready", 4);
        deposits += teller.stop();
        let old = cluster.command(&format!("run try/n{id}.toml")).output();
        let errors = String::from_utf8(old.unwrap().stderr).unwrap();
        assert!(errors.contains("start the new program"), "{errors}");
        servers.push(serve(&cluster, id));
    }
    let balance = format!("{{\"Ok\":{deposits}}}\n");
    let read = "call Balance 1 --timeout 30 --config try/n0.toml";
    assert_eq!(cluster.operate(read), balance);

    cluster.operate("export running --config try/n0.toml");
    drop(servers);
    cluster.operate("salvage stopped --config try/n0.toml");
    for file in ["running", "stopped"] {
        let new = Cluster::init();
        let _servers = [0, 1, 2].map(|id| serve(&new, id));
        let file = cluster.folder.path().join(file);
        new.operate(&format!("import {} --config try/n0.toml", file.display()));
        assert_eq!(new.operate(read), balance);
    }
}

fn serve(cluster: &Cluster, id: usize) -> Teller {
    let mut command = cluster.command(&format!("serve --config try/n{id}.toml"));
    Teller {
        process: command.stdout(Stdio::null()).spawn().unwrap(),
        is_stopping: Arc::default(),
        load: None,
    }
}

fn free_host() -> String {
    free_addresses(1).unwrap()[0].0.ip().to_string()
}
