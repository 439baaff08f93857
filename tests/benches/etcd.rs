//! The throughput and latency of three Raft members on loopback, measured in turns with three
//! members of etcd and three of an older quorate. Each process flushes a disk of its own before it
//! answers.
//!
//! ```sh
//! # With `etcd` on the path: Debian's etcd-server
//! cargo bench --bench etcd -- [OLD_PROGRAM [NEW_PROGRAM]]
//! ```
//!
//! Each client has a thread and a connection, and waits for each reply or pipeline: by gRPC with
//! etcd, otherwise by the Redis protocol. Writers ask the leader. Readers spread over all members
//! that answer them.
//!
//! Two more rivals show what the machine allows: a single member of ours, which replicates nothing,
//! and `redis-server` without a disk, if that is on the path.
//!
//! Our members encrypt their messages, and etcd's do not. The clients run on the same machine and
//! take time from the members. Report the load with the results, and keep temporary files on a
//! disk: a file system in memory has nothing to flush.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};

use std::time::Duration;

use quorate_server::local_cluster::Process;
use quorate_server::redis::resp::write_request;
use tempfile::TempDir;

#[expect(dead_code, reason = "other benchmarks need more of it")]
mod measure;

mod grpc;

use grpc::{Grpc, field};
use measure::members::{Members, TIMEOUT, ask, eventually};
use measure::{COLUMNS, Latencies, median};

const MEASURED: Duration = Duration::from_secs(3);
const ROUNDS: usize = 3;

const VALUE: &str = "0123456789abcdef";

/// Three members of etcd. They are killed when this value is dropped.
struct Etcd {
    clients: Vec<SocketAddr>,
    _processes: Vec<Process>,
    _directory: TempDir,
}

impl Etcd {
    /// Starts the members, if etcd is on the path.
    fn start() -> Option<Self> {
        let directory = TempDir::new().expect("a temporary directory");
        let sockets: Vec<_> = (0..6)
            .map(|_| TcpListener::bind("127.0.0.1:0").expect("a port"))
            .collect();
        let address = |socket: &TcpListener| socket.local_addr().expect("an address");
        let addresses: Vec<SocketAddr> = sockets.iter().map(address).collect();
        drop(sockets);
        let (clients, peers) = addresses.split_at(3);
        let named = peers.iter().enumerate();
        let cluster: Vec<String> = named
            .map(|(id, peer)| format!("n{id}=http://{peer}"))
            .collect();
        let cluster = cluster.join(",");
        let place = directory.path().to_owned();
        let mut processes = Vec::new();
        for (id, (client, peer)) in clients.iter().zip(peers).enumerate() {
            let data = place.join(id.to_string());
            match member(id, *client, *peer, &cluster, &data).spawn() {
                Ok(child) => processes.push(Process(child)),
                Err(error) if error.kind() == ErrorKind::NotFound => return None,
                Err(error) => panic!("etcd does not start: {error}"),
            }
        }
        Some(Self {
            clients: clients.to_vec(),
            _processes: processes,
            _directory: directory,
        })
    }

    fn leader(&self) -> SocketAddr {
        let leads = |client: &SocketAddr| {
            let status =
                connect(*client).and_then(|it| Grpc::new(it, "Maintenance/Status").call(&[]));
            // The status has the member's own id in its header, and the leader's id in a field.
            status.is_ok_and(|status| field(field(&status, 1), 2) == field(&status, 4))
        };
        let mut leader = None;
        eventually("a leader of etcd", || {
            leader = self.clients.iter().copied().find(leads);
            leader.is_some()
        });
        leader.expect("a leader")
    }

    fn measure(&self, clients: usize) -> Latencies {
        let leader = self.leader();
        let latencies = Latencies::measure(clients, MEASURED, |client| {
            let mut grpc = Grpc::new(connect(leader).expect("a connection"), "KV/Put");
            let put = format!("\x0a\x06key{client:03}\x12\x10{VALUE}");
            move || drop(grpc.call(put.as_bytes()).expect("a response"))
        });
        // A follower forwards requests, which is slower.
        assert_eq!(leader, self.leader(), "the leader does not change");
        latencies
    }
}

fn member(id: usize, client: SocketAddr, peer: SocketAddr, cluster: &str, data: &Path) -> Command {
    let mut command = Command::new("etcd");
    let client = format!("http://{client}");
    let peer = format!("http://{peer}");
    command
        .arg("--name")
        .arg(format!("n{id}"))
        .arg("--data-dir")
        .arg(data)
        .args(["--listen-client-urls", &client])
        .args(["--advertise-client-urls", &client])
        .args(["--listen-peer-urls", &peer])
        .args(["--initial-advertise-peer-urls", &peer])
        .args(["--initial-cluster", cluster])
        .args(["--initial-cluster-state", "new", "--log-level", "error"])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command
}

fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

/// Members of any version of quorate.
struct Quorate {
    members: Members,
}

impl Quorate {
    fn start(program: &str, count: usize) -> Self {
        let mut members = Members::prepare("raft", count, "");
        for id in 0..count {
            let mut launch = members.launch(id, ["--bootstrap"]);
            launch.program = program.into();
            // Older versions do not know this setting.
            let settings = std::fs::read_to_string(&launch.settings).expect("settings");
            let settings = settings.replace("\noperator_password", "\n#");
            std::fs::write(&launch.settings, settings).expect("settings");
            members.start(&launch).expect("a start");
        }
        Self { members }
    }

    /// The members whose reply to a command contains a text.
    fn replying(&self, command: &str, text: &str) -> Vec<usize> {
        let mut found = Vec::new();
        eventually(text, || {
            found.extend((0..self.members.settings.len()).filter(|id| {
                ask(&mut self.members.connect_anonymously(*id), command).contains(text)
            }));
            !found.is_empty()
        });
        found
    }

    fn measure(&self, load: Load) -> Latencies {
        let members = match load.command {
            "SET" => self.replying("INFO", "role:leader"),
            _ => self.replying("GET key000", VALUE),
        };
        let addresses = self.members.addresses();
        let servers: Vec<_> = members.into_iter().map(|id| addresses[id]).collect();
        measure(&servers, load)
    }
}

/// The requests of one measurement.
#[derive(Clone, Copy)]
struct Load {
    command: &'static str,
    clients: usize,
    /// The number of commands in a pipeline.
    pipeline: u8,
}

/// The load that writes the keys which readers read.
const PIPELINE: Load = Load {
    command: "SET",
    clients: 1,
    pipeline: 16,
};

/// Measures servers that speak the Redis protocol.
fn measure(
    servers: &[SocketAddr],
    Load {
        command,
        clients,
        pipeline,
    }: Load,
) -> Latencies {
    let (value, reply) = match command {
        "SET" => (&[VALUE][..], "+OK\r\n".into()),
        _ => (&[][..], format!("$16\r\n{VALUE}\r\n")),
    };
    Latencies::measure(clients, MEASURED, |client| {
        let mut stream = connect(servers[client % servers.len()]).expect("a connection");
        let mut request = Vec::new();
        let expected = reply.repeat(pipeline.into());
        for key in client..client + usize::from(pipeline) {
            let key = if command == "GET" { key % 16 } else { key };
            write_request(
                &[&[command, &format!("key{key:03}")], value].concat(),
                &mut request,
            );
        }
        let mut replies = vec![0; expected.len()];
        move || {
            stream
                .write_all(&request)
                .and_then(|()| stream.read_exact(&mut replies))
                .expect("replies");
            assert_eq!(replies, expected.as_bytes());
        }
    })
}

/// Starts `redis-server` with the keys to read, if it is on the path.
fn redis() -> Option<(Process, SocketAddr)> {
    let address = TcpListener::bind("127.0.0.1:0").and_then(|it| it.local_addr());
    let address = address.expect("a port");
    let mut command = Command::new("redis-server");
    command.args(["--bind", "127.0.0.1", "--save", "", "--port"]);
    command.arg(address.port().to_string());
    let process = Process(command.stdout(Stdio::null()).spawn().ok()?);
    eventually("a start", || connect(address).is_ok());
    measure(&[address], PIPELINE);
    Some((process, address))
}

/// Prints the medians of several rounds: throughput, p50 and p99.
fn medians(label: &str, rounds: &[Latencies], pipeline: u8) -> [f64; 3] {
    let rate = median(rounds.iter().map(Latencies::per_second).collect()) * f64::from(pipeline);
    let [half, tail] = [50, 99].map(|percent| {
        median(
            rounds
                .iter()
                .map(|it| it.percentile(percent).as_secs_f64() * 1e3)
                .collect(),
        )
    });
    println!("{label:32} {rate:>9.0} {half:>7.2}ms {tail:>7.2}ms");
    [rate, half, tail]
}

fn main() {
    let mut programs = std::env::args().skip(1).filter(|it| it != "--bench");
    let old = programs.next().map(|it| Quorate::start(&it, 3));
    let program = programs.next();
    let program = program.as_deref().unwrap_or(env!("CARGO_BIN_EXE_quorate"));
    let ours = Quorate::start(program, 3);
    let single = Quorate::start(program, 1);
    let etcd = Etcd::start();
    let redis = redis();
    let run = |server, load: Load| match server {
        "ours" => Some(ours.measure(load)),
        "one member" => Some(single.measure(load)),
        "old" => old.as_ref().map(|it| it.measure(load)),
        "etcd" => etcd.as_ref().map(|it| it.measure(load.clients)),
        _ => redis.as_ref().map(|it| measure(&[it.1], load)),
    };
    // The first server of each list is the baseline for the others.
    for (load, servers) in [
        (
            Load {
                command: "SET",
                clients: 1,
                pipeline: 1,
            },
            &["etcd", "ours"][..],
        ),
        (
            Load {
                command: "SET",
                clients: 64,
                pipeline: 1,
            },
            &["etcd", "ours"],
        ),
        (PIPELINE, &["old", "ours", "one member"]),
        (
            Load {
                command: "GET",
                clients: 64,
                pipeline: 1,
            },
            &["old", "ours", "redis-server"],
        ),
    ] {
        let Load {
            command,
            clients,
            pipeline,
        } = load;
        let title = format!("{command}, clients {clients}, pipeline {pipeline}");
        println!("\n{title:32} {COLUMNS}");
        let mut rounds: Vec<Vec<Latencies>> = servers.iter().map(|_| Vec::new()).collect();
        for _ in 0..ROUNDS {
            for (server, rounds) in servers.iter().zip(&mut rounds) {
                rounds.extend(run(*server, load));
            }
        }
        let mut first: Option<(&str, [f64; 3])> = None;
        for (server, rounds) in servers.iter().zip(&rounds) {
            if rounds.is_empty() {
                println!("{server}: no such program; see the top of {}", file!());
                continue;
            }
            let own = medians(server, rounds, pipeline);
            if let Some((name, other)) = first {
                let [rate, half, tail] = [0, 1, 2].map(|of| own[of] / other[of]);
                let label = format!("  ratio to {name}");
                println!("{label:32} {rate:>9.2} {half:>9.2} {tail:>9.2}");
            }
            first.get_or_insert((server, own));
        }
    }
}
