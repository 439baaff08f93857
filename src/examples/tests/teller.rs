//! The embedded bank on its second day: restarts, a new release and an upgrade.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use tempfile::TempDir;

mod addresses;

/// The files of a cluster, in the folder `try` of a temporary one.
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
        // Snapshots are then taken and sent all the time.
        let flags = addresses::init_flags(3);
        cluster.operate(&format!("init try --set snapshot_entries=50 {flags}"));
        for id in 0..3 {
            // No deposit may time out on a slow machine.
            let file = cluster.folder.path().join(format!("try/n{id}.toml"));
            let config = fs::read_to_string(&file).unwrap();
            let patient = format!("call_timeout_ms = 60000\n{config}");
            assert_ne!(patient, config);
            fs::write(file, patient).unwrap();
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
                .command("status --json --config try/n0.toml")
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
            while deposits < 20 || !is_asked.load(Ordering::Relaxed) {
                // The transfer lacks funds. Version 2 still counts it, in the field that it adds.
                writeln!(input, "Deposit 1 1\nTransfer {} 1 1", deposits + 2).unwrap();
                assert!(replies.next().unwrap().unwrap().starts_with("Ok("));
                assert!(replies.next().unwrap().unwrap().contains("insufficient"));
                deposits += 1;
                thread::sleep(Duration::from_millis(10));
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
fn no_deposit_is_lost_or_repeated_through_restarts_and_an_upgrade() {
    let cluster = Cluster::init();
    let mut tellers: Vec<Teller> = (0..3).map(|id| cluster.start("run", id)).collect();
    let mut deposits = 0;
    for run in ["run", "run-version-2"] {
        for (id, teller) in tellers.iter_mut().enumerate() {
            deposits += teller.stop();
            *teller = cluster.start(run, id);
        }
    }

    // `serve` and the embedding program work side by side, and only the operator upgrades.
    deposits += tellers[0].stop();
    let mut servers = vec![serve(&cluster, 0)];
    cluster.await_status(r#""state_version": 1"#, 1);
    let call = |words| format!("call {words} --timeout 60 --config try/n0.toml");
    let too_new = cluster.command(&call("@upgrade 3")).output().unwrap();
    assert_eq!(too_new.status.code(), Some(2));
    let is_upgraded = |_| {
        cluster
            .command(&call("@upgrade 2"))
            .status()
            .unwrap()
            .success()
    };
    assert!((0..20).any(is_upgraded));
    for (id, teller) in tellers.iter_mut().enumerate().skip(1) {
        deposits += teller.stop();
        servers.push(serve(&cluster, id));
    }
    cluster.await_status(r#""state_version": 2"#, 3);
    let balance = format!("{{\"Ok\":{deposits}}}\n");
    assert_eq!(cluster.operate(&call("Balance 1")), balance);

    drop(servers);
    let old = cluster.command("run try/n0.toml").output().unwrap();
    let errors = String::from_utf8(old.stderr).unwrap();
    assert!(errors.contains("start the new program"), "{errors}");
}

fn serve(cluster: &Cluster, id: usize) -> Teller {
    let mut command = cluster.command(&format!("serve --config try/n{id}.toml"));
    Teller {
        process: command.stdout(Stdio::null()).spawn().unwrap(),
        is_stopping: Arc::default(),
        load: None,
    }
}
