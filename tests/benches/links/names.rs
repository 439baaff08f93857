//! Host names that each member resolves by a file of its own, so that their answers can differ.

use std::fs::{self, File};
use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::network::{ADDRESSES, MEMBERS};

/// The answer of one resolver for the name of each member. `None` is a name that does not resolve.
pub(crate) type Answers = [Option<Ipv4Addr>; MEMBERS];

pub(crate) fn host_name(id: usize) -> String {
    format!("n{id}.cluster.test")
}

/// The files that replace the machine's `/etc/hosts` and `/etc/nsswitch.conf` for the members.
pub(crate) struct Resolvers {
    directory: PathBuf,
}

impl Resolvers {
    /// Creates the files in a directory. At first, each name gives its member's first address.
    pub(crate) fn new(directory: &Path) -> io::Result<Self> {
        let resolvers = Self {
            directory: directory.to_owned(),
        };
        // Without this file, a missing name would be asked of the machine's name server.
        fs::write(resolvers.switch_file(), "hosts: files\n")?;
        for id in 0..MEMBERS {
            File::create(resolvers.hosts_file(id))?;
            resolvers.set(id, ADDRESSES.map(Some))?;
        }
        Ok(resolvers)
    }

    fn hosts_file(&self, id: usize) -> PathBuf {
        self.directory.join(format!("n{id}.hosts"))
    }

    fn switch_file(&self) -> PathBuf {
        self.directory.join("nsswitch.conf")
    }

    /// Changes the answers that a member gets, even while it runs.
    pub(crate) fn set(&self, id: usize, answers: Answers) -> io::Result<()> {
        let mut text = String::new();
        for (named, answer) in answers.iter().enumerate() {
            let address = answer.map_or("#".to_owned(), |address| address.to_string());
            text += &format!("{address:<15} {}\n", host_name(named));
        }
        // A mount would not follow a rename, and a member must never read a truncated file. So the
        // text always has the same length, and is written over the old one.
        let mut file = File::options().write(true).open(self.hosts_file(id))?;
        file.write_all(text.as_bytes())
    }

    /// Adds the arguments after which a program runs in a mount namespace with a member's files.
    /// The program keeps the process id of the command.
    pub(crate) fn add_wrapper(&self, id: usize, command: &mut Command) {
        const SCRIPT: &str = r#"mount --bind "$1" /etc/hosts &&
            mount --bind "$2" /etc/nsswitch.conf && shift 2 && exec "$@""#;
        command
            .args(["unshare", "--mount", "sh", "-c", SCRIPT, "sh"])
            .args([self.hosts_file(id), self.switch_file()]);
    }
}
