//! Network namespaces of Linux, one for each member.
//!
//! Each member has a network stack and an address of its own. A router, in one more namespace,
//! connects them, and its packet filter drops datagrams between members. Clients connect from
//! outside, and are never cut off.

use std::fmt::Write as _;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Command, Stdio};

use super::faults::NetworkFaults;

const MEMBERS_PORT: u16 = 7400;
const CLIENTS_PORT: u16 = 6400;

/// The namespaces. Dropping this value removes them.
pub(super) struct Namespaces {
    /// The prefix of the namespaces' names.
    name: String,
    /// The second byte of the members' IP addresses.
    net: u8,
    count: usize,
}

impl Namespaces {
    /// Creates the namespaces.
    ///
    /// # Errors
    ///
    /// The output of the command that failed, mostly because it needs root.
    pub(super) fn new(count: usize) -> Result<Self, String> {
        let process = std::process::id();
        let namespaces = Self {
            name: format!("q{process}"),
            // Use a rarely used private range, and vary it by process so that runs do not collide.
            net: 64 + u8::try_from(process % 128).unwrap_or_default(),
            count,
        };
        namespaces.create()?;
        Ok(namespaces)
    }

    fn create(&self) -> Result<(), String> {
        let Self { name, net, count } = self;
        let router = self.router();
        let outer = format!("{name}o");
        let inner = format!("{name}i");
        let gateway = format!("10.{net}.255.2");
        run(&format!("ip netns add {router}"))?;
        run(&format!(
            "ip link add {outer} type veth peer name {inner} netns {router}"
        ))?;
        run(&format!("ip addr add 10.{net}.255.1/30 dev {outer}"))?;
        run(&format!("ip link set {outer} up"))?;
        run(&format!("ip -n {router} addr add {gateway}/30 dev {inner}"))?;
        run(&format!("ip -n {router} link set {inner} up"))?;
        run(&format!("ip route add 10.{net}.0.0/16 via {gateway}"))?;
        let forwarding = "tee /proc/sys/net/ipv4/ip_forward";
        run_with_input(&format!("ip netns exec {router} {forwarding}"), "1")?;
        for id in 0..*count {
            let member = self.namespace(id);
            let link = format!("m{id}");
            let address = self.address(id);
            let gateway = format!("10.{net}.{id}.1");
            run(&format!("ip netns add {member}"))?;
            run(&format!(
                "ip -n {router} link add {link} type veth peer name eth0 netns {member}"
            ))?;
            run(&format!("ip -n {router} addr add {gateway}/30 dev {link}"))?;
            run(&format!("ip -n {router} link set {link} up"))?;
            run(&format!("ip -n {member} addr add {address}/30 dev eth0"))?;
            run(&format!("ip -n {member} link set eth0 up"))?;
            run(&format!("ip -n {member} link set lo up"))?;
            run(&format!("ip -n {member} route add default via {gateway}"))?;
        }
        self.set(&NetworkFaults::default())
    }

    fn router(&self) -> String {
        format!("{}-router", self.name)
    }

    fn namespace(&self, id: usize) -> String {
        format!("{}-{id}", self.name)
    }

    fn address(&self, id: usize) -> Ipv4Addr {
        Ipv4Addr::new(10, self.net, u8::try_from(id).unwrap_or(u8::MAX), 2)
    }

    /// The address of a member for the other members.
    pub(super) fn member(&self, id: usize) -> SocketAddr {
        (self.address(id), MEMBERS_PORT).into()
    }

    /// The address of a member for clients.
    pub(super) fn clients(&self, id: usize) -> SocketAddr {
        (self.address(id), CLIENTS_PORT).into()
    }

    /// The words of a command that runs a program in a member's namespace.
    pub(super) fn wrapper(&self, id: usize) -> Vec<String> {
        ["ip", "netns", "exec", &self.namespace(id)]
            .map(String::from)
            .into()
    }

    /// Sets the faults of the router. It can neither duplicate nor reorder.
    pub(super) fn set(&self, faults: &NetworkFaults) -> Result<(), String> {
        // One transaction, so that no datagram passes between two sets of rules.
        let mut rules = "table inet q\ndelete table inet q\ntable inet q {\n\
                         chain f { type filter hook forward priority 0;\n"
            .to_owned();
        for (from, to) in &faults.cut {
            let from = self.address(*from);
            let to = self.address(*to);
            let _ = writeln!(rules, "ip saddr {from} ip daddr {to} drop");
        }
        if faults.loss > 0 {
            let loss = faults.loss;
            let _ = writeln!(
                rules,
                "udp dport {MEMBERS_PORT} numgen random mod 100 < {loss} drop"
            );
        }
        rules.push_str("}\n}\n");
        run_with_input(&format!("ip netns exec {} nft -f -", self.router()), &rules)
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        // Deleting a namespace also removes its links and routes. Errors are ignored, because some
        // namespaces may never have been created.
        let members = (0..self.count).map(|id| self.namespace(id));
        for namespace in members.chain([self.router()]) {
            let _ = run(&format!("ip netns del {namespace}"));
        }
    }
}

fn run(command: &str) -> Result<(), String> {
    run_with_input(command, "")
}

/// Runs a command with `input` on its standard input. The command is split at spaces, so no
/// argument may contain one.
fn run_with_input(command: &str, input: &str) -> Result<(), String> {
    let failed = |why: String| format!("{command}: {why}");
    let mut words = command.split(' ');
    let mut child = Command::new(words.next().unwrap_or_default())
        .args(words)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| failed(error.to_string()))?;
    if let Some(mut stdin) = child.stdin.take() {
        // If the command does not read, its error output says why.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output();
    let output = output.map_err(|error| failed(error.to_string()))?;
    if output.status.success() {
        return Ok(());
    }
    let error = String::from_utf8_lossy(&output.stderr);
    Err(failed(error.trim().to_owned()))
}
