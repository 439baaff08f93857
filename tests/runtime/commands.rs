//! The `quorate` command: errors in arguments, settings, keys and journals, and a new cluster's
//! life.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use quorate_machine::NodeId;
use quorate_server::command::loopback::free_addresses;
use quorate_server::member::Value;
use quorate_server::served::BuiltIn;
use quorate_server::settings::Settings;
use tempfile::TempDir;

use crate::members::{Finished, Members, eventually, quorate, run};

/// Asserts that a command fails with status 2, and one line that contains `expected`.
fn assert_refused(command: &mut Command, expected: &str) {
    assert_fails(command, 2, expected);
}

fn assert_fails(command: &mut Command, expected_status: i32, expected: &str) {
    let Finished {
        status,
        output,
        errors,
    } = run(command);
    assert_eq!((status, output.as_str()), (expected_status, ""), "{errors}");
    assert_eq!(errors.lines().count(), 1, "{errors}");
    assert!(errors.starts_with("quorate: "), "{errors}");
    assert!(errors.contains(expected), "{expected}: {errors}");
}

/// Settings, and the errors that they cause.
const INVALID_SETTINGS: &str = r#"
cluster =
=> node.toml, line 1: 

cluster = -1
=> line 1: invalid value

clusters = 1
=> line 1: unknown field `clusters`, expected one of `cluster`

cluster = 1
cluster = 2
=> line 2: duplicate key

cluster = 1
protocol = 7
=> line 2: invalid type

id = 0
=> `cluster` is not set: give a number

cluster = 1
=> `members` is not set: give each member's id and address, in the configuration file

cluster = 1
members = []
=> `members` is not set

protocol = "paxos"
THREE_MEMBERS
=> unknown protocol `paxos`: choose one of register

protocol = "cap-cp"
THREE_MEMBERS
=> unknown protocol `cap-cp`: choose one of register, raft, pbft, gossip

THREE_MEMBERS
=> `id` is not set: give which of the members this node is

id = 3
THREE_MEMBERS
=> id 3 is not among the members

id = 0
THREE_MEMBERS
=> `data` is not set: give a directory

id = 0
data = "0"
THREE_MEMBERS
=> members need keys, and none are configured: create a cluster with `quorate init`

id = 0
listen = "localhost"
THREE_MEMBERS
=> the address of `listen` is `localhost`

id = 0
listen = "[::1]:7000"
THREE_MEMBERS
=> use one kind for all

cluster = 1
members = [{ id = 0, address = "127.0.0.1:1" }, { id = 0, address = "127.0.0.1:2" }]
=> two members have the id 0

cluster = 1
members = [{ id = 0, address = "127.0.0.1:1" }, { id = 1, address = "127.0.0.1:1" }]
=> n0 and n1 both have the address 127.0.0.1:1

cluster = 1
members = [{ id = 64, address = "127.0.0.1:1" }]
=> a member has the id 64: number the members from 0 to 63

cluster = 1
members = [{ id = 0, address = "127.0.0.1" }]
=> the address of n0 is `127.0.0.1`: give a host and a port

cluster = 1
members = [{ id = 0, address = "127.0.0.1:0" }]
=> the address of n0 is

cluster = 1
members = [{ id = 0, address = "0.0.0.0:7000" }]
=> the address of n0 is

cluster = 1
protocol = "membership"
members = [{ id = 0, address = "127.0.0.1:1" }]
=> there are 1 members, and membership supports 3 to 1000: change `members`

cluster = 1
protocol = "gossip"
members = [{ id = 1000, address = "127.0.0.1:1" }]
=> a member has the id 1000: number the members from 0 to 999

cluster = 1
protocol = "gossip"
members = [{ id = 64, address = "127.0.0.1:1" }]
=> no member has the id 0: number the members from 0 without a gap

cluster = 1
members = [{ id = 0 }]
=> line 2: missing field `address`

cluster = 1
members = [{ id = 0, address = "127.0.0.1:1", clients = "here" }]
=> the address of the clients of n0 is `here`: give a host and a port

cluster = 1
[[members]]
id = 0
address = "127.0.0.1:1"
clients = "127.0.0.1:3"
[[members]]
id = 1
address = "127.0.0.1:2"
clients = "127.0.0.1:3"
=> n0 and n1 both have the address 127.0.0.1:3
"#;

const THREE_MEMBERS: &str = r#"cluster = 1
members = [
    { id = 0, address = "127.0.0.1:7000" },
    { id = 1, address = "127.0.0.1:7001" },
    { id = 2, address = "127.0.0.1:7002" },
]"#;

#[test]
fn invalid_settings_are_refused_with_one_line() {
    let directory = TempDir::new().unwrap();
    let file = directory.path().join("node.toml");
    for case in INVALID_SETTINGS.split("\n\n") {
        let (settings, expected) = case.trim().split_once("\n=> ").unwrap();
        fs::write(&file, settings.replace("THREE_MEMBERS", THREE_MEMBERS)).unwrap();
        assert_refused(quorate("serve --config").arg(&file), expected);
    }
    let files = fs::read_dir(directory.path()).unwrap().count();
    assert_eq!(files, 1, "nothing was created");
    let expected = "cannot read the configuration file /nowhere";
    assert_refused(&mut quorate("serve --config /nowhere/node.toml"), expected);
}

/// Arguments, and the errors that they cause.
const INVALID_ARGUMENTS: &str = "
sreve
=> unrecognized subcommand 'sreve'
serve --confg
=> unexpected argument '--confg' found tip: a similar argument exists: '--config'
serve --buffer-bytes x
=> invalid value 'x' for '--buffer-bytes <BYTES>'
client --timeout soon get key
=> use a number of seconds
client --timeout=-1 get key
=> use a number of seconds
client put key
=> required arguments were not provided: <VALUE>
client get key
=> `cluster` is not set
";

#[test]
fn invalid_arguments_are_refused_with_one_line() {
    let lines: Vec<&str> = INVALID_ARGUMENTS.trim().lines().collect();
    for case in lines.chunks(2) {
        let expected = case[1].strip_prefix("=> ").unwrap();
        assert_refused(&mut quorate(case[0]), expected);
    }
}

#[test]
fn a_client_needs_a_member_with_an_address_for_clients() {
    let directory = TempDir::new().unwrap();
    let file = directory.path().join("node.toml");
    fs::write(&file, THREE_MEMBERS).unwrap();
    let expected = "no member has an address for clients";
    assert_refused(quorate("client get key --config").arg(&file), expected);
}

#[test]
fn the_completions_of_each_shell_know_commands_and_flags() {
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        let Finished {
            status,
            output: script,
            errors,
        } = run(quorate("completions").arg(shell));
        assert_eq!((status, errors.as_str()), (0, ""), "{shell}");
        for word in ["serve", "bootstrap", "check-config"] {
            assert!(script.contains(word), "{shell} does not complete {word}");
        }
    }
}

/// A cluster of one register.
struct Single {
    members: Members,
    journal: PathBuf,
}

impl Single {
    fn new() -> Self {
        let members = Members::prepare("register", 1, "");
        let journal = members.settings[0].with_extension("");
        Self { members, journal }
    }

    /// `quorate serve` with these options, and without input, which stops the member once it is
    /// ready.
    fn serve(&self, options: &str) -> Command {
        let mut command = quorate("serve --until-input-ends --config");
        command.arg(&self.members.settings[0]);
        command.args(options.split_whitespace());
        command
    }

    /// Starts and stops the member, and returns the line in which it reports that it is ready.
    fn run(&self, options: &str) -> String {
        let Finished {
            status,
            output,
            errors,
        } = run(&mut self.serve(options));
        assert_eq!(status, 0, "{errors}");
        output
    }
}

fn free_address() -> SocketAddr {
    free_addresses(1).unwrap()[0].0
}

#[test]
fn one_command_line_creates_a_journal_and_then_continues_it() {
    let single = Single::new();
    for boot in 1..=3 {
        let ready = single.run("");
        let expected = format!("(boot {boot}, journal commits {boot}, keys 0)");
        assert!(ready.contains(&expected), "{ready}");
    }
}

#[test]
fn an_unusable_journal_is_refused_and_unchanged() {
    let single = Single::new();
    single.run("");
    let file = single.journal.join("journal.1");
    let whole = fs::read(&file).unwrap();
    let mut damaged = whole.clone();
    damaged[60] ^= 1;
    let settings_file = &single.members.settings[0];
    let same = fs::read_to_string(settings_file).unwrap();
    let other_cluster = same.replace("cluster = 7", "cluster = 8");
    // The second member has no key.
    let two_members = format!(
        "insecure = true\n{same}\n[[members]]\nid = 1\naddress = '{}'",
        free_address()
    );
    for (bytes, settings, status, expected) in [
        (
            &whole[..],
            &other_cluster,
            2,
            "whose `cluster` is 7: set that, or set `data`",
        ),
        (
            &whole,
            &two_members,
            2,
            "written under other settings of the cluster",
        ),
        (&damaged, &same, 1, "is damaged at byte"),
        (b"something else", &same, 2, "is no journal of quorate"),
    ] {
        fs::write(&file, bytes).unwrap();
        fs::write(settings_file, settings).unwrap();
        assert_fails(&mut single.serve(""), status, expected);
        assert_eq!(fs::read(&file).unwrap(), bytes);
    }
}

#[test]
fn a_new_cluster_is_closed_to_other_hosts_and_users() {
    let single = Single::new();
    single.run(&format!(
        "--record={}/recording",
        single.journal.parent().unwrap().display()
    ));
    for name in [
        ".",
        "..",
        "journal.1",
        "../recording",
        "../operators.password",
    ] {
        let mode = fs::metadata(single.journal.join(name))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o077, 0, "{name}");
    }
    let directory = single.members.directory.path();
    let Finished { output, .. } = run(quorate("init far --host=192.0.2.1").current_dir(directory));
    let expected = "REDISCLI_AUTH=$(cat far/clients.password) redis-cli -h 192.0.2.1 -p 6379";
    assert!(output.contains(expected), "{output}");
    let settings = Settings::read(&directory.join("far/n0.toml")).unwrap();
    assert!(
        settings
            .cluster(&BuiltIn::profiles())
            .unwrap()
            .password()
            .unwrap()
            .is_some()
    );
}

#[test]
fn the_commands_that_init_suggests_succeed() {
    for profile in BuiltIn::profiles() {
        // The printed ports may be taken, so the commands go to another cluster, on free ones.
        let members = Members::start(profile.name, profile.usual_size, "");
        let mut init = quorate(&format!("init new --protocol {}", profile.name));
        let output = run(init.current_dir(&members.directory)).output;
        let (_, lines) = output.split_once("Then try:\n").unwrap();
        for line in lines.lines().take_while(|line| line.starts_with("  ")) {
            let words: Vec<&str> = line.split_whitespace().collect();
            eventually(&format!("{}:{line}", profile.name), || match &words[..] {
                ["redis-cli", "-p", port, command @ ..] => {
                    let mut member = members.connect(port.parse::<usize>().unwrap() - 6379);
                    !matches!(member.ask(command).unwrap(), Value::Error(_))
                }
                ["quorate", arguments @ .., "new/n0.toml"] => {
                    run(quorate(&arguments.join(" ")).arg(&members.settings[0])).status == 0
                }
                _ => panic!("an unknown kind of command: {line}"),
            });
        }
    }
}

#[test]
fn init_quotes_the_paths_in_its_commands() {
    let directory = TempDir::new().unwrap();
    let mut init = quorate("init --host=192.0.2.1");
    let output = run(init.arg("a b").current_dir(&directory)).output;
    assert!(output.contains("--config 'a b/n0.toml'"), "{output}");
    assert!(!output.contains(" a b/"), "{output}");
}

#[test]
fn flags_override_the_settings_file() {
    let single = Single::new();
    let address = single.members.cluster.members[&NodeId(0)];
    let ready = single.run("");
    assert!(ready.contains(&address.to_string()), "{ready}");
    let other = free_address();
    let expected = format!("n0 serves register at {other}, ");
    let ready = single.run(&format!("--listen={other}"));
    assert!(ready.starts_with(&expected), "{ready}");
}

#[test]
fn missing_and_wrong_keys_are_refused() {
    let directory = TempDir::new().unwrap();
    let file = |name: &str| directory.path().join(name);
    let keygen = |id| run(quorate("keygen").arg(file(&format!("{id}.key"))));
    let mut members = Vec::new();
    let mut public = Vec::new();
    for (id, (address, _)) in free_addresses(4).unwrap().iter().enumerate() {
        let Finished { status, output, .. } = keygen(id);
        assert_eq!(status, 0);
        members.push(format!("{{ id = {id}, address = '{address}' }}"));
        public.push(output.trim().to_owned());
    }
    assert_eq!(keygen(0).status, 2, "no key is replaced");
    let refused = |key: &str, count: usize, public_keys: &[(u64, &str)], expected: &str| {
        let members = members[..count].join(", ");
        let entry = |(id, key): &(u64, &str)| format!("{{ id = {id}, key = '{key}' }}");
        let public_keys: Vec<String> = public_keys.iter().map(entry).collect();
        let settings = format!(
            "protocol = 'pbft'\ncluster = 7\nid = 0\ndata = 'data'\n{key}\n\
             members = [{members}]\npublic_keys = [{}]",
            public_keys.join(", ")
        );
        fs::write(file("n0.toml"), settings).unwrap();
        assert_refused(quorate("serve --config").arg(file("n0.toml")), expected);
        assert!(!file("data").exists(), "nothing was created");
    };
    let [n0, n1, n2, n3] = [0, 1, 2, 3].map(|id| (id as u64, public[id].as_str()));
    let all = [n0, n1, n2, n3];
    let expected = "`key` is not set: give the file of this node's secret";
    refused("", 4, &all, expected);
    refused("key = '9.key'", 4, &all, "`quorate keygen` makes keys");
    let expected = "is not that of n0: its public key is ";
    refused("key = '1.key'", 4, &all, expected);

    let key = "key = '0.key'";
    refused(key, 4, &[n0, n1, n3], "n2 has no public key");
    let expected = "there are 3 members, and pbft supports 4 to 25";
    refused(key, 3, &[n0, n1, n2], expected);
    let duplicate = [n0, n1, n2, (3, public[2].as_str())];
    refused(key, 4, &duplicate, "n2 and n3 have the same public key");
    refused(key, 4, &[n0, n1, n2, (3, "12")], "`12` is no public key");
    let unknown = [n0, n1, n2, n3, (9, "12")];
    refused(key, 4, &unknown, "the id 9 is not among the members");
}

/// Creates a cluster, and starts, stops, backs up and restores its members.
#[test]
fn a_new_cluster_runs_and_is_restored_from_backups() {
    let directory = TempDir::new().unwrap();
    let place = directory.path().join("try");
    let init = |options: &str| {
        let mut command = quorate("init");
        command.arg(&place).args(options.split_whitespace());
        command
    };
    let expected = "there are 3 members, and pbft supports 4 to 25";
    assert_refused(&mut init("--protocol=pbft --members=3"), expected);
    assert!(!place.exists(), "nothing was created");
    assert_eq!(run(&mut init("--protocol=raft")).status, 0);
    assert_refused(&mut init(""), "exists and was not changed");
    let files = [0, 1, 2].map(|id| place.join(format!("n{id}.toml")));
    let Finished { output, .. } = run(quorate("serve --check-config --config").arg(&files[2]));
    let expected = "n2 of 3 members of raft, protected by keys";
    assert!(output.starts_with(expected), "{output}");
    assert!(!place.join("n2/journal.1").exists(), "nothing was started");
    // Another process may use the default ports.
    let addresses = free_addresses(3).unwrap();
    for file in &files {
        let mut text = fs::read_to_string(file).unwrap();
        for (id, (address, clients)) in addresses.iter().enumerate() {
            let default = |port| format!("127.0.0.1:{}", port + id);
            text = text.replace(&default(7000), &address.to_string());
            text = text.replace(&default(6379), &clients.to_string());
        }
        fs::write(file, text).unwrap();
    }
    let copies = directory.path().join("copies");
    let copy = |command: &str, id: usize, from: usize| {
        let copy = copies.join(from.to_string());
        let mut command = quorate(command);
        command.arg("--config").arg(&files[id]).arg(copy);
        command
    };

    let mut members = Members::configured(directory, files.to_vec(), "");
    members.serve_all("");
    assert_eq!(members.client("incr visits 41").output, "41\n");
    let Finished { status, output, .. } = run(quorate("status --config").arg(&files[1]));
    assert_eq!(status, 0, "{output}");
    assert_eq!(output.matches("channels 2").count(), 3, "{output}");
    assert!(output.starts_with("n0: ready\n    role ") || output.starts_with("n0: not ready: "));
    assert_refused(&mut copy("backup", 0, 0), "is in use by another process");
    (0..3).for_each(|id| members.kill(id));
    for (id, file) in files.iter().enumerate() {
        assert_eq!(run(&mut copy("backup", id, id)).status, 0);
        assert_refused(&mut copy("backup", id, id), "and it was left as it is");
        assert_refused(&mut copy("restore", id, id), "and it was left as it is");
        fs::remove_dir_all(file.with_extension("")).unwrap();
    }
    assert_refused(
        &mut copy("restore", 1, 2),
        "is of another node, whose `id` is 2",
    );
    for id in 0..3 {
        assert_eq!(run(&mut copy("restore", id, id)).status, 0);
    }
    members.serve_all("");
    assert_eq!(members.client("get visits").output, "41\n");
}

#[test]
fn the_documented_settings_are_valid() {
    let source = include_str!("../../src/server/settings.rs");
    let (_, example) = source.split_once("```toml").unwrap();
    let (example, _) = example.split_once("```").unwrap();
    let directory = TempDir::new().unwrap();
    let file = directory.path().join("node.toml");
    fs::write(&file, example.replace("//!", "")).unwrap();
    let settings = Settings::read(&file).unwrap();
    let cluster = settings.cluster(&BuiltIn::profiles()).unwrap();
    let member = settings.local_member(&cluster).unwrap();
    assert_eq!(member.listen.to_string(), "0.0.0.0:7000");
}
