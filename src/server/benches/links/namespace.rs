//! Network namespaces that need no cleaning up.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::process::Command;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::common::process::run;

/// A network namespace without a name. The kernel removes it, with its devices, once this value
/// and the processes inside are gone.
pub(crate) struct Namespace(File);

impl Namespace {
    /// Creates a namespace in which loopback is up.
    pub(crate) fn new() -> io::Result<Self> {
        let name = format!("quorate-links-{}", std::process::id());
        run(Command::new("ip").args(["netns", "add", &name]))?;
        let file = File::open(format!("/var/run/netns/{name}"));
        run(Command::new("ip").args(["netns", "delete", &name]))?;
        let namespace = Self(file?);
        namespace.ip("link set lo up")?;
        Ok(namespace)
    }

    /// Runs a function inside the namespace. The sockets, devices and processes that it creates
    /// stay there.
    pub(crate) fn enter<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let network = Some(LinkNameSpaceType::Network);
        let home = File::open("/proc/thread-self/ns/net")?;
        move_into_link_name_space(self.0.as_fd(), network)?;
        let result = work();
        move_into_link_name_space(home.as_fd(), network)?;
        result
    }

    /// Runs `ip` inside the namespace, with arguments that are separated by spaces.
    pub(crate) fn ip(&self, arguments: &str) -> io::Result<()> {
        self.enter(|| run(Command::new("ip").args(arguments.split(' '))))
    }
}
