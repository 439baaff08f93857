//! Three processes of Raft over UDP: `cargo run --example raft`.
//!
//! [`node`] is all that a deployment needs. [`demo`] starts this program three times, once for each
//! node, and then kills and restarts the leader. To do that by hand, run this in three terminals,
//! with the ids 0, 1 and 2, and type `put KEY VALUE`, `get KEY` or `leads`:
//!
//! ```text
//! cargo run --example raft -- bootstrap 0 data 127.0.0.1:7000 127.0.0.1:7001 127.0.0.1:7002
//! ```
//!
//! After a node's first start, say `recover` in place of `bootstrap`.

use std::error::Error;
use std::io::{self, BufRead, BufReader, Lines, Write};
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, ExitCode, Stdio};
use std::time::Duration;

use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::Role;
use quorate_protocols::consensus::raft::server::{Request, Server};
use quorate_udp::{Deployment, Options, Udp};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let outcome = match arguments.as_slice() {
        [] => demo(),
        [how, id, data, addresses @ ..] if how == "bootstrap" || how == "recover" => {
            node(how == "bootstrap", id, Path::new(data), addresses)
        }
        _ => Err("expected no arguments, or: bootstrap|recover ID DIRECTORY ADDRESS...".into()),
    };
    if let Err(error) = outcome {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Runs one node, and answers each line of the standard input.
fn node(is_first_start: bool, id: &str, data: &Path, addresses: &[String]) -> Outcome {
    let id = NodeId(id.parse()?);
    let addresses: Vec<SocketAddr> = addresses
        .iter()
        .map(|address| address.parse())
        .collect::<Result<_, _>>()?;
    let mut options = Options::new(id, addresses, data.join(id.to_string()));
    options.call_timeout = Duration::from_secs(60);

    let raft = Deployment::machine("raft", Server::new);
    if is_first_start {
        raft.bootstrap(&options)?;
    }
    let node = raft.start(&options, Udp::bind)?;

    for line in io::stdin().lines() {
        // Any node takes a request. It forwards the request to the leader, and retries it across
        // elections under one request id, so that a write is never executed twice.
        let answer = match line?.split_whitespace().collect::<Vec<_>>()[..] {
            ["put", key, value] => format!("{:?}", node.call(Request::put(key, value)).wait()),
            ["get", key] => format!("{:?}", node.call(Request::get(key)).wait()),
            ["leads"] => node
                .inspect(|state, _| matches!(state.volatile.raft.role, Role::Leader(_)))
                .wait()?
                .to_string(),
            _ => "type `put KEY VALUE`, `get KEY` or `leads`".into(),
        };
        println!("{answer}");
    }
    Ok(node.shutdown()?)
}

fn demo() -> Outcome {
    let data = tempfile::tempdir()?;
    let addresses = free_addresses(3)?;
    let start = |how, id| Process::start(how, id, data.path(), &addresses);
    let mut nodes = vec![
        start("bootstrap", 0)?,
        start("bootstrap", 1)?,
        start("bootstrap", 2)?,
    ];
    println!("n0, n1 and n2 are three processes, at {addresses:?}.");
    nodes[0].expect("put colour blue", "Ok(Done)")?;

    let mut position = 0;
    while nodes[position].ask("leads")? != "true" {
        position = (position + 1) % nodes.len();
    }
    let leader = nodes.remove(position).id;
    println!("The leader n{leader} is killed. The other two elect a new one.");
    nodes[0].expect("get colour", r#"Ok(Value(Some("blue")))"#)?;
    nodes[1].expect("put colour green", "Ok(Done)")?;

    let mut restarted = start("recover", leader)?;
    let other = nodes.remove(0).id;
    println!("n{leader} restarts from its journal. n{other} is killed, so n{leader} is needed.");
    restarted.expect("get colour", r#"Ok(Value(Some("green")))"#)
}

/// Lets the operating system choose some free UDP ports on this host.
fn free_addresses(count: usize) -> io::Result<Vec<SocketAddr>> {
    let sockets = (0..count)
        .map(|_| UdpSocket::bind("127.0.0.1:0"))
        .collect::<Result<Vec<_>, _>>()?;
    sockets.iter().map(UdpSocket::local_addr).collect()
}

/// A process that runs [`node`]. Dropping this kills the process.
struct Process {
    id: u64,
    child: Child,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Process {
    fn start(how: &str, id: u64, data: &Path, addresses: &[SocketAddr]) -> Outcome<Self> {
        let mut child = Command::new(std::env::current_exe()?)
            .args([how, &id.to_string()])
            .arg(data)
            .args(addresses.iter().map(SocketAddr::to_string))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let answers = BufReader::new(child.stdout.take().ok_or("no output")?).lines();
        Ok(Self { id, child, answers })
    }

    fn ask(&mut self, line: &str) -> Outcome<String> {
        writeln!(self.child.stdin.as_ref().ok_or("no input")?, "{line}")?;
        Ok(self.answers.next().ok_or("the node has stopped")??)
    }

    fn expect(&mut self, line: &str, expected: &str) -> Outcome {
        let answer = self.ask(line)?;
        println!("  at n{}: {line} -> {answer}", self.id);
        if answer != expected {
            return Err(format!("expected {expected}").into());
        }
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
