//! Runs the example programs as real processes. The commands that the tutorial shows are not
//! repeated here, since quorate's `tests/pages` runs them from its pages.

use std::collections::BTreeSet;
use std::env;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::TcpStream;
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use quorate::machine::protocol::{Member, Node, Protocol};
use quorate::machine::{CallId, NodeId, Signed, signatures, state};
use quorate::program::DEPLOY_COMMANDS;
use quorate::quic::Quic;
use quorate::server::config::Config;
use quorate::udp::Deployment;

use addresses::init_flags;

mod addresses;

const BANK: &str = env!("CARGO_BIN_EXE_bank");
const BEN_OR: &str = env!("CARGO_BIN_EXE_ben_or");
const BRACHA: &str = env!("CARGO_BIN_EXE_bracha");
const CHAIN: &str = env!("CARGO_BIN_EXE_chain");
const ELECTION: &str = env!("CARGO_BIN_EXE_election");
const LOCK: &str = env!("CARGO_BIN_EXE_lock");
const ZYZZYVA: &str = env!("CARGO_BIN_EXE_zyzzyva");

/// A program in a temporary folder.
struct Shell(PathBuf, tempfile::TempDir);

impl Shell {
    fn new(program: impl Into<PathBuf>) -> Self {
        Self(program.into(), tempfile::tempdir().unwrap())
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.0);
        command.current_dir(&self.1).args(line.split_whitespace());
        command
    }

    #[track_caller]
    fn expect(&self, line: &str, status: i32, words: &str) {
        let output = self.command(line).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let unwrapped = text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(
            output.status.code() == Some(status) && unwrapped.contains(words),
            "{line}: {}\n{text}",
            output.status
        );
    }

    /// Makes a client request at n1 until its outcome is known, and expects `reply`.
    #[track_caller]
    fn call_patiently(&self, call: &str, reply: &str) {
        let line = format!("call {call} --at 1 --timeout 30 --config try/n1.toml");
        let is_answered = |_| self.command(&line).output().unwrap().status.success();
        assert!((0..40).any(is_answered), "{line}");
        self.expect(&line, 0, reply);
    }

    /// Creates a cluster of `count` nodes, with free ports.
    fn init(&self, count: usize) {
        let line = format!("init try {}", init_flags(count));
        self.expect(&line, 0, "serve --config try/n2.toml");
    }

    /// Starts a command, and waits for its first line.
    fn start(&self, line: &str) -> Running {
        let mut child = self.command(line).stdout(Stdio::piped()).spawn().unwrap();
        let read = BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut String::new());
        let running = Running(child);
        assert!(read.unwrap() > 0, "{line}");
        running
    }

    fn serve(&self, id: usize) -> Running {
        self.start(&format!("serve --config try/n{id}.toml"))
    }
}

/// A process that is killed when it is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// The folder with `chain` and `lock` as `cargo build` makes them. The programs of these tests
/// always have the feature `deploy`.
fn without_deploy() -> PathBuf {
    env::var_os("WITHOUT_DEPLOY").unwrap().into()
}

#[test]
#[ignore = "needs a folder with the programs of `cargo build` in WITHOUT_DEPLOY"]
fn without_the_feature_deploy_its_commands_say_what_to_add() {
    let lock = Shell::new(without_deploy().join("lock"));
    let advice = r#"features = ["checker", "deploy"]"#;
    for command in DEPLOY_COMMANDS {
        lock.expect(command, 2, advice);
        lock.expect(&format!("{command} try --seeds 1 --help"), 2, advice);
        lock.expect(&format!("help {command}"), 2, advice);
        lock.expect("--help", 0, command);
    }
    lock.expect("trace serve", 2, "no model or seeded bug called");
    lock.expect("check", 0, "holds in 223,792 states");
}

#[test]
fn the_list_of_commands_that_need_the_feature_deploy_is_exact() {
    let output = Shell::new(LOCK).command("--help").output().unwrap();
    let help = String::from_utf8(output.stdout).unwrap();
    let (_, section) = help.split_once("Commands:\n").unwrap();
    let lines = section.lines().take_while(|line| !line.is_empty());
    // A line that is indented further continues the description of a command.
    let names = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let checker = quorate::checker::cli::parser(&[]);
    let added: BTreeSet<&str> = names
        .filter(|name| {
            !["", "help", "prove"].contains(name) && checker.find_subcommand(name).is_none()
        })
        .collect();
    assert_eq!(added, DEPLOY_COMMANDS.iter().copied().collect());
}

#[test]
fn a_property_that_holds_has_no_trace() {
    let chain = Shell::new(CHAIN);
    chain.expect("trace --property linearizable", 2, "there is no trace");
}

#[test]
fn a_model_without_clients_cannot_be_simulated_as_a_cluster() {
    let bracha = Shell::new(BRACHA);
    bracha.expect("simulate-cluster", 2, "add some with `.client([..])`");
}

#[test]
fn ben_or_agrees_whatever_the_coins_show() {
    let ben_or = Shell::new(BEN_OR);
    ben_or.expect("check unanimous", 0, "PASS");
    ben_or.expect("check crash", 0, "PASS");
}

#[test]
fn ben_or_breaks_a_tie_when_served() {
    let ben_or = Shell::new(BEN_OR);
    let call = |call| format!("call {call} --config try/n0.toml");
    ben_or.init(3);
    // n0 and n1 each take a bit while the other is down. As n2 never starts, only coins can decide.
    for (id, offer) in [(0, "false --at 0"), (1, "true --at 1")] {
        let _member = ben_or.serve(id);
        ben_or.expect(&format!("{} --timeout 2", call(offer)), 3, "");
    }
    let _members = [0, 1].map(|id| ben_or.serve(id));
    let [first, second] = ["false --at 0", "true --at 1"].map(|offer| {
        let line = format!("{} --timeout 60", call(offer));
        let output = ben_or.command(&line).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout
    });
    assert_eq!(first, second);
}

#[test]
fn a_lease_that_never_expires_is_found_with_its_schedule() {
    let lock = Shell::new(LOCK);
    lock.expect("check", 0, "holds in 223,792 states");
    lock.expect("trace no-expirx", 2, "did you mean no-expiry");
}

#[test]
fn the_help_of_a_program_with_proofs_has_the_command_prove() {
    let election = Shell::new(ELECTION);
    election.expect("help prove", 0, "--smtlib");
}

/// Without the search, an author adds the invariants one by one.
#[test]
fn each_invariant_of_the_election_answers_one_counterexample() {
    let election = Shell::new(ELECTION);
    let write = |name, text: &str| fs::write(election.1.path().join(name), text).unwrap();
    write("mine.spec", include_str!("../src/bin/election.spec"));
    let lines = include_str!("../src/bin/election.proof").lines();
    let invariants: Vec<&str> = lines.filter(|line| line.starts_with("invariant")).collect();
    let verdicts = [
        (1, "`win` breaks `one_leader`"),
        (1, "`win` breaks `one_leader`"),
        (1, "`grant` breaks `one_vote`"),
        (0, "PROVED for any size"),
    ];
    for (count, (status, words)) in verdicts.into_iter().enumerate() {
        write("mine.proof", &invariants[..count].join("\n"));
        election.expect("prove mine.spec --search-limit 0", status, words);
    }
    // A program without a specification of its own has the command too.
    Shell::new(LOCK).expect("prove", 2, "name a file");
}

#[test]
fn the_chain_serves_and_keeps_its_value_when_all_members_are_killed() {
    let chain = Shell::new(CHAIN);
    let call = |call, status, reply| {
        chain.expect(&format!("call {call} --config try/n0.toml"), status, reply)
    };
    chain.init(3);
    let members = [0, 1, 2].map(|id| chain.serve(id));
    call("Get", 0, r#"{"Value":null}"#);
    call(r#"{"Put":"a"}"#, 0, "Done");
    call("Put 5", 0, "Done");
    call("Take", 2, "expected `Put` or `Get`");
    call("Get --at 1", 1, "refused");
    drop(members);
    let _members = [0, 1, 2].map(|id| chain.serve(id));
    call("Get", 0, r#"{"Value":"5"}"#);
    chain.expect("member remove 1 --config try/n0.toml", 2, "no members to");
}

#[test]
fn the_other_models_of_zyzzyva_are_exhausted() {
    let zyzzyva = Shell::new(ZYZZYVA);
    zyzzyva.expect("check first-view", 0, "holds in 3,901 states");
    zyzzyva.expect("check zyzzyva", 0, "holds in 743 states");
}

#[test]
fn zyzzyva_decides_without_its_first_leader() {
    let zyzzyva = Shell::new(ZYZZYVA);
    zyzzyva.init(4);
    let _members = [1, 2, 3].map(|id| zyzzyva.serve(id));
    zyzzyva.call_patiently("a", "\"a\"");
    zyzzyva.call_patiently("b", "\"a\"");
    zyzzyva.expect("simulate-cluster --seeds 5", 0, "PASS");
}

state! {
    /// A member that sends n1 the messages of its client request, again and again.
    struct Attacker;
    /// The settings of the attacked protocol.
    enum Zyzzyva { CertificateWins, LaterViewWins }
    struct Vote { view: u32, value: char }
    /// One of Zyzzyva's messages.
    enum Message { FastTrack(Vec<Signed<Vote>>) }
}

impl Protocol for Attacker {
    type Call = Vec<Message>;
    type Reply = ();
    type Message = Message;
    type Timer = ();
    type Durable = ();
    type Volatile = Vec<Message>;

    fn on_call(&self, node: &mut Node<Self>, id: CallId, messages: Vec<Message>) {
        node.volatile = messages;
        node.set_timer(());
        node.reply(id, ());
    }

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, _: Message) {}

    fn on_timer(&self, node: &mut Node<Self>, (): ()) {
        for message in node.volatile.clone() {
            node.send(NodeId(1), message);
        }
        node.set_timer(());
    }

    fn delay(&self, (): &()) -> Range<Duration> {
        Duration::from_secs(2)..Duration::from_secs(3)
    }
}

/// The test plays n0. It sends n1 four votes for `x`, of which n3's is signed with n0's key, and
/// after them four genuine votes for `y`.
#[test]
fn a_served_member_refuses_a_certificate_with_a_wrong_signature() {
    let zyzzyva = Shell::new(ZYZZYVA);
    zyzzyva.init(4);
    let options = |id: u64| {
        let config = Config::read(&zyzzyva.1.path().join(format!("try/n{id}.toml")));
        config.unwrap().options().unwrap()
    };
    let (sender, signers) = mpsc::channel();
    let attacker = Deployment::signing("zyzzyva", move |id, members, signer| {
        sender.send(signer).unwrap();
        Member::new(Attacker, id, members)
    })
    .parameters(&Zyzzyva::LaterViewWins);
    // Each node has a journal already, but the attempt builds its machine, which gives its signer.
    (0..4).for_each(|id| drop(attacker.bootstrap(&options(id))));
    let keys: Vec<_> = signers.try_iter().collect();
    let votes = |value, signed_by: [usize; 4]| {
        let votes = (0..).map(NodeId).zip(signed_by).map(|(by, key)| {
            let value = Vote { view: 0, value };
            Signed {
                by,
                signature: signatures::sign(&keys[key], &value),
                value,
            }
        });
        Message::FastTrack(votes.collect())
    };
    fs::remove_dir_all(options(0).data).unwrap();
    attacker.bootstrap(&options(0)).unwrap();
    let attacker = attacker.start(&options(0), Quic::bind).unwrap();
    let messages = vec![votes('x', [0, 1, 2, 0]), votes('y', [0, 1, 2, 3])];
    attacker.call(messages).wait().unwrap();
    let _victim = zyzzyva.serve(1);
    zyzzyva.call_patiently("a", "\"y\"");
}

#[test]
fn the_models_of_the_bank_pass() {
    let bank = Shell::new(BANK);
    bank.expect("check bank", 0, "127,432");
    bank.expect("check failover", 0, "243,089");
}

#[test]
fn the_bank_keeps_its_accounts_without_any_one_member() {
    let bank = Shell::new(BANK);
    let call = |call, reply| {
        bank.expect(
            &format!("call {call} --timeout 60 --config try/n0.toml"),
            0,
            reply,
        )
    };
    bank.init(3);
    let members = [0, 1, 2].map(|id| bank.serve(id));
    call("Deposit 1 7", r#"{"Ok":7}"#);
    drop(members);
    for (pair, reply) in [([0, 1], ":4}"), ([1, 2], ":1}"), ([0, 2], "insufficient")] {
        let _members = pair.map(|id| bank.serve(id));
        call("Transfer 1 2 3", reply);
        call("Balance 3", ":0}");
    }
}

#[test]
fn simulated_clusters_pass_and_catch_a_node_that_sends_before_it_flushes() {
    for program in [BANK, CHAIN, LOCK].map(Shell::new) {
        let pass = "PASS (random runs): the replies are linearizable";
        program.expect("simulate-cluster --seeds 30", 0, pass);
        program.expect(
            "simulate-cluster --send-before-flush",
            1,
            "lost durable state",
        );
        program.expect("simulate-cluster --seeds 0", 3, "INCONCLUSIVE");
    }
}

#[test]
fn the_fault_tests_say_which_properties_they_check() {
    let lock = Shell::new(LOCK);
    let on_disk = "\"each token is on a disk\"";
    lock.expect(
        "simulate-cluster --seeds 5",
        0,
        &format!("Checked: {on_disk} Not checked"),
    );
    lock.expect(
        "nemesis --minutes 0.05",
        0,
        &format!("Not checked by this command: {on_disk}"),
    );
}

#[test]
fn the_fields_of_a_protocol_are_settings_that_cannot_change() {
    let lock = Shell::new(LOCK);
    lock.expect("init try --set lease=1", 2, "lease_ms");
    lock.expect("init try --set expires=false", 2, "lease_ms");
    lock.expect("init try --set lease_ms=soon", 2, "soon");
    lock.expect(
        &format!("init try --set lease_ms=50 {}", init_flags(3)),
        0,
        "",
    );
    let members = [0, 1, 2].map(|id| lock.serve(id));
    // The second token needs the first lease to expire, so the skipped field has kept its value.
    lock.call_patiently("Acquire", "");
    lock.expect("status --json --config try/n0.toml", 0, r#""tokens": 0"#);
    drop(members);

    let file = lock.1.path().join("try/n0.toml");
    let config = fs::read_to_string(&file).unwrap();
    fs::write(&file, config.replace("lease_ms = 50", "")).unwrap();
    let difference = "`lease_ms` was 50 and is 500, so set it back";
    lock.expect("serve --config try/n0.toml", 1, difference);
}

state! {
    /// Another protocol, whose journal would fit the chain.
    struct Twin;
    #[derive(Default)]
    struct Stored { version: u64, value: Option<String> }
}

impl Protocol for Twin {
    type Call = ();
    type Reply = ();
    type Message = ();
    type Timer = ();
    type Durable = Stored;
    type Volatile = ();

    fn on_call(&self, _: &mut Node<Self>, _: CallId, (): ()) {}

    fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
}

#[test]
fn a_cluster_keeps_the_name_of_an_earlier_model() {
    let chain = Shell::new(CHAIN);
    chain.init(3);
    let file = chain.1.path().join("try/n0.toml");
    let config = fs::read_to_string(&file).unwrap();
    fs::write(&file, config.replace("\"chain\"", "\"earlier\"")).unwrap();
    let options = Config::read(&file).unwrap().options().unwrap();
    fs::remove_dir_all(&options.data).unwrap();
    Deployment::protocol("earlier", &Twin)
        .bootstrap(&options)
        .unwrap();
    chain.expect(
        "serve --config try/n0.toml",
        1,
        "another protocol, earlier (Member<Twin>)",
    );
    // The directories of commit 42eea52e lack this file.
    fs::remove_file(options.data.join("deployment.json")).unwrap();
    drop(chain.serve(0));
    drop(chain.serve(0));
}

#[test]
fn a_failed_simulation_prints_the_command_that_repeats_it() {
    let chain = Shell::new(CHAIN);
    let output = chain
        .command("simulate-cluster --send-before-flush")
        .output();
    let text = String::from_utf8(output.unwrap().stdout).unwrap();
    let (before, command) = text.rsplit_once(CHAIN).expect(&text);
    let violation = before.lines().find(|line| line.starts_with("seed "));
    chain.expect(command.lines().next().unwrap(), 1, violation.unwrap());
}

#[test]
fn the_bank_and_the_chain_survive_the_nemesis() {
    for program in [BANK, CHAIN].map(Shell::new) {
        let pass = "PASS (random runs): the replies are linearizable";
        program.expect("nemesis --minutes 0.1", 0, pass);
    }
}

#[test]
fn an_interrupted_nemesis_leaves_no_process_and_no_file() {
    let chain = Shell::new(CHAIN);
    let mut command = chain.command("nemesis --minutes 10");
    let mut nemesis = command.env("TMPDIR", chain.1.path()).spawn().unwrap();
    let directories = || {
        fs::read_dir(&chain.1)
            .unwrap()
            .map(|entry| entry.unwrap().path())
    };
    let has_started = |directory: &PathBuf| {
        fs::read_to_string(directory.join("n2.log")).is_ok_and(|log| log.contains("serves clients"))
    };
    let directory = loop {
        if let Some(directory) = directories().find(has_started) {
            break directory;
        }
        assert_eq!(nemesis.try_wait().unwrap(), None);
        std::thread::sleep(Duration::from_millis(50));
    };
    let config = Config::read(&directory.join("n0.toml")).unwrap();

    let interrupt = format!("kill -INT {}", nemesis.id());
    assert!(
        Command::new("sh")
            .args(["-c", &interrupt])
            .status()
            .unwrap()
            .success()
    );
    assert_eq!(nemesis.wait().unwrap().code(), Some(130));
    assert_eq!(directories().count(), 0);
    for peer in config.peers {
        assert!(TcpStream::connect(peer.clients).is_err());
    }
}

#[test]
fn a_full_state_machine_answers_only_reads() {
    let bank = Shell::new(BANK);
    bank.init(3);
    let path = bank.1.path().join("try/n0.toml");
    let mut config = Config::read(&path).unwrap();
    config.stored_bytes_max = 5;
    config.write(&path).unwrap();
    let _members = [0, 1, 2].map(|id| bank.serve(id));
    let deposit = |account| {
        let line = format!("call Deposit {account} 7 --timeout 30 --config try/n1.toml");
        String::from_utf8(bank.command(&line).output().unwrap().stdout).unwrap()
    };
    assert!((0..1000).any(|account| deposit(account).contains("`stored_bytes_max`")));
    bank.call_patiently("Balance 1000", "0");
}
