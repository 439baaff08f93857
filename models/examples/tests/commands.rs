//! Runs the example programs as real processes. The commands that the tutorial shows are not
//! repeated here, since quorate's `tests/pages` runs them from its pages.

use std::collections::BTreeSet;
use std::env;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate::machine::protocol::{Member, Node, Protocol};
use quorate::machine::{CallId, NodeId, Signed, signatures, state};
use quorate::prelude::serde;
use quorate::program::DEPLOY_COMMANDS;
use quorate::runtime::net::Ed25519;
use quorate::runtime::{Identity, Options, Security};
use quorate::server::command::Registry;
use quorate::server::command::loopback::free_addresses;
use quorate::server::settings::Settings;
use quorate::server::settings::profile::Profile;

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
        assert!(
            output.status.code() == Some(status) && text.contains(words),
            "{line}: {}\n{text}",
            output.status
        );
    }

    /// Makes a call at n1 until its outcome is known, and expects `reply`.
    #[track_caller]
    fn call_patiently(&self, call: &str, reply: &str) {
        let line = format!("call {call} --at 1 --timeout 30 --config try/n1.toml");
        let is_answered = |_| self.command(&line).output().unwrap().status.success();
        assert!((0..40).any(is_answered), "{line}");
        self.expect(&line, 0, reply);
    }

    /// Makes the settings of the program's `count` members, with free ports.
    fn init(&self, count: usize) {
        self.expect("init try", 0, "serve --config try/n2.toml");
        let addresses = free_addresses(count).unwrap();
        for id in 0..count {
            let path = self.1.path().join(format!("try/n{id}.toml"));
            let mut text = fs::read_to_string(&path).unwrap();
            for (id, (members, clients)) in addresses.iter().enumerate() {
                text = text.replace(
                    &format!("127.0.0.1:{}\"", 7000 + id),
                    &format!("{members}\""),
                );
                text = text.replace(
                    &format!("127.0.0.1:{}\"", 6379 + id),
                    &format!("{clients}\""),
                );
            }
            fs::write(path, text).unwrap();
        }
    }

    /// Starts a command, and waits for its first line.
    fn start(&self, line: &str) -> Running {
        let mut child = self.command(line).stdout(Stdio::piped()).spawn().unwrap();
        let read = BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut String::new());
        let running = Running(child);
        assert!(read.unwrap() > 0, "{line}");
        running
    }

    fn serve(&self, id: usize, flags: &str) -> Running {
        self.start(&format!("serve --config try/n{id}.toml {flags}"))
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
    lock.expect("trace serve", 2, "the nearest are");
    lock.expect("check", 0, "223,792 states");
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
    let mut added: BTreeSet<&str> = names
        .filter(|name| !["", "help"].contains(name) && checker.find_subcommand(name).is_none())
        .collect();
    // In quorate's own workspace, a program also has the built-in protocols, with their commands.
    if !Registry::built_in().profiles().is_empty() {
        added.retain(|name| !["scenario", "lasting-cuts"].contains(name));
    }
    assert_eq!(added, DEPLOY_COMMANDS.iter().copied().collect());
}

#[test]
fn a_property_that_holds_has_no_trace() {
    let chain = Shell::new(CHAIN);
    chain.expect("trace --property linearizable", 2, "there is no trace");
}

#[test]
fn a_world_without_clients_cannot_be_simulated_as_a_cluster() {
    let bracha = Shell::new(BRACHA);
    bracha.expect("simulate-cluster", 2, "add some with `.client([..])`");
}

#[test]
fn ben_or_agrees_whatever_the_coins_show() {
    let ben_or = Shell::new(BEN_OR);
    ben_or.expect("check unanimous", 0, "EXHAUSTED");
    ben_or.expect("check crash", 0, "EXHAUSTED");
    ben_or.expect("replay --live always-tosses", 0, "processes did the same");
}

#[test]
fn ben_or_breaks_a_tie_when_served_and_its_recordings_replay() {
    let ben_or = Shell::new(BEN_OR);
    let call = |call| format!("call {call} --config try/n0.toml");
    ben_or.init(3);
    // n0 and n1 each take a bit while the other is down. As n2 never starts, only coins can decide.
    for (id, offer) in [(0, "false --at 0"), (1, "true --at 1")] {
        let _member = ben_or.serve(id, "");
        ben_or.expect(&format!("{} --timeout 2", call(offer)), 3, "");
    }
    let members = [0, 1].map(|id| ben_or.serve(id, &format!("--record a{id}")));
    let [first, second] = ["false --at 0", "true --at 1"].map(|offer| {
        let line = format!("{} --timeout 60", call(offer));
        let output = ben_or.command(&line).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout
    });
    assert_eq!(first, second);
    drop(members);
    ben_or.expect("replay a0", 0, "n0 of ben-or");
    ben_or.expect("replay a1", 0, "n1 of ben-or");
}

#[test]
fn a_lease_that_never_expires_is_found_with_its_schedule() {
    let lock = Shell::new(LOCK);
    lock.expect("check", 0, "223,792 states");
    lock.expect("trace no-expirx", 2, "the nearest are no-expiry");
    lock.expect("replay --live no-expiry", 0, "processes did the same");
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
    write("mine.spec", include_str!("../election.spec"));
    let lines = include_str!("../election.proof").lines();
    let invariants: Vec<&str> = lines.filter(|it| it.starts_with("invariant")).collect();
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
    let members = [0, 1, 2].map(|id| chain.serve(id, &format!("--record a{id}")));
    call("Get", 0, r#"{"Value":null}"#);
    call(r#"{"Put":"a"}"#, 0, "Done");
    call("Put 5", 0, "Done");
    call("Take", 2, "expected `Put` or `Get`");
    call("Get --at 1", 2, "REFUSED here:");
    drop(members);
    chain.expect("backup --config try/n2.toml copy", 0, "copied");
    let admin = free_addresses(3).unwrap();
    let members =
        [0, 1, 2].map(|id| chain.serve(id, &format!("--record b{id} --admin {}", admin[id].1)));
    call("Get", 0, r#"{"Value":"5"}"#);
    let mut http = TcpStream::connect(admin[2].1).unwrap();
    let mut page = String::new();
    http.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").unwrap();
    http.read_to_string(&mut page).unwrap();
    assert!(page.contains("quorate_insecure 0"), "{page}");
    drop(members);
    chain.expect("replay a0", 0, "n0 of chain");
    chain.expect(
        "check-history a0 a1 a2 b0 b1 b2",
        0,
        "4 calls are linearizable",
    );
    chain.expect("check-history b0 b1 b2", 2, "not linearizable");
}

#[test]
fn the_other_worlds_of_zyzzyva_are_exhausted() {
    let zyzzyva = Shell::new(ZYZZYVA);
    zyzzyva.expect("check first-view", 0, "3,901 states");
    zyzzyva.expect("check zyzzyva", 0, "743 states");
}

#[test]
fn zyzzyva_decides_without_its_first_leader_and_needs_its_keys() {
    let zyzzyva = Shell::new(ZYZZYVA);
    zyzzyva.init(4);
    let members = [1, 2, 3].map(|id| zyzzyva.serve(id, &format!("--record a{id}")));
    zyzzyva.call_patiently("a", "\"a\"");
    zyzzyva.call_patiently("b", "\"a\"");
    drop(members);
    zyzzyva.expect("replay a1", 0, "n1 of zyzzyva");
    zyzzyva.expect("rekey try 1", 2, "keys");
    zyzzyva.expect("simulate-cluster --seeds 10", 0, "10 runs, 0 with");
}

state! {
    /// A member that sends n1 the messages of its call, again and again.
    struct Attacker;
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
    let settings = |id| Settings::read(&zyzzyva.1.path().join(format!("try/n{id}.toml"))).unwrap();
    let cluster = settings(0).cluster(&[Profile::new("zyzzyva", 4..=4)]);
    let cluster = cluster.unwrap();
    let local = |id: u64| settings(id).local_member(&cluster).unwrap();
    let secret = |id| local(id).secret(&cluster).unwrap();
    let (members, public) = (cluster.quorums.members(), &cluster.public_keys);
    // The label of `Identity::of_protocol`. The protocol's one setting is its second variant.
    let keys: Vec<_> = public.values().map(Some).collect();
    let parameters = (1_u8, members, keys);
    let identity = Identity::of_machine(cluster.id, "zyzzyva", 1, &parameters, NodeId(0));
    let votes = |value, keys: [u64; 4]| {
        let votes = members.iter().zip(keys).map(|(by, key)| {
            let signer = Ed25519::for_protocol(&identity, secret(key), public.clone());
            let value = Vote { view: 0, value };
            Signed {
                by,
                signature: signatures::sign(&signer, &value),
                value,
            }
        });
        Message::FastTrack(votes.collect())
    };
    let security = Security::Keys {
        secret: secret(0),
        public: public.clone(),
    };
    let addresses = cluster.members.values().copied();
    let mut options = Options::new(NodeId(0), addresses, local(0).data, security).bootstrap();
    options.cluster = cluster.id;
    let attacker = Member::new(Attacker, NodeId(0), members);
    let attacker = quorate::runtime::start_as(&identity, attacker, options).unwrap();
    let messages = vec![votes('x', [0, 1, 2, 0]), votes('y', [0, 1, 2, 3])];
    attacker.call(messages).unwrap();
    let _victim = zyzzyva.serve(1, "");
    zyzzyva.call_patiently("a", "\"y\"");
}

#[test]
fn the_bank_is_exhausted() {
    let bank = Shell::new(BANK);
    bank.expect("check bank", 0, "127,432 states");
    bank.expect("check failover", 0, "243,089 states");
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
    let members = [0, 1, 2].map(|id| bank.serve(id, ""));
    call("Deposit 1 7", r#"{"Ok":7}"#);
    drop(members);
    for (pair, reply) in [([0, 1], ":4}"), ([1, 2], ":1}"), ([0, 2], "insufficient")] {
        let _members = pair.map(|id| bank.serve(id, ""));
        call("Transfer 1 2 3", reply);
        call("Balance 3", ":0}");
    }
}

#[test]
fn simulated_clusters_hold_and_catch_a_runtime_that_does_not_flush() {
    for program in [BANK, CHAIN, LOCK].map(Shell::new) {
        program.expect("simulate-cluster --seeds 30", 0, "30 runs, 0 with");
        program.expect("simulate-cluster --seeds 30 --bug no-flush", 1, "seed ");
    }
}

#[test]
fn the_bank_and_the_chain_survive_the_nemesis() {
    for program in [BANK, CHAIN].map(Shell::new) {
        program.expect("nemesis --minutes 0.1", 0, "no violation found");
    }
}
