//! Decides whether other users of this machine can read a file that holds a secret.
//!
//! The mode of the file alone does not say. Kubernetes mounts a secret as a symbolic link to a file
//! that belongs to root and to the pod's `fsGroup`, with the mode 0440, and nobody else is in that
//! group. A file with the mode 0644 is private too, if others cannot enter its directory. Root and
//! the file's owner are trusted. Access control lists are not read.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

const ROOT: u32 = 0;
/// The bits of a mode, in the position that they have for "others".
const READ_OR_WRITE: u32 = 0o6;
const SEARCH: u32 = 0o1;

/// The users and groups of a machine.
#[derive(Clone, Debug, Default)]
pub struct Accounts {
    /// The text of `/etc/passwd`.
    pub users: String,
    /// The text of `/etc/group`.
    pub groups: String,
    /// The user as which this process runs, if it is known.
    pub me: Option<u32>,
}

impl Accounts {
    /// The accounts of this machine. A minimal container has none.
    pub fn of_this_machine() -> Self {
        Self {
            users: fs::read_to_string("/etc/passwd").unwrap_or_default(),
            groups: fs::read_to_string("/etc/group").unwrap_or_default(),
            me: fs::metadata("/proc/self").ok().map(|it| it.uid()),
        }
    }

    /// True if only root, the file's owner and this process's user can read or write the file.
    ///
    /// # Errors
    ///
    /// If the file, or a directory above it, cannot be examined.
    pub fn is_private(&self, path: &Path) -> io::Result<bool> {
        let file = fs::metadata(path)?;
        if !self.grants_others(&file, READ_OR_WRITE, file.uid()) {
            return Ok(true);
        }
        // A second name of the file may be in any directory.
        if file.nlink() > 1 {
            return Ok(false);
        }
        for directory in fs::canonicalize(path)?.ancestors().skip(1) {
            if !self.grants_others(&fs::metadata(directory)?, SEARCH, file.uid()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// True if a file or directory gives any of `rights` to a user who is not trusted with a secret
    /// that belongs to `owner`.
    fn grants_others(&self, entry: &Metadata, rights: u32, owner: u32) -> bool {
        let is_trusted = |user: u32| user == ROOT || user == owner || Some(user) == self.me;
        let is_group_trusted = || match self.members_of(entry.gid()) {
            Some(members) => members.into_iter().all(|it| it.is_some_and(is_trusted)),
            // A group that the machine does not list may come from a directory service, and have
            // thousands of members. It is trusted only if root has chosen it, as for `fsGroup`.
            None => entry.uid() == ROOT,
        };
        !is_trusted(entry.uid())
            || entry.mode() & rights != 0
            || (entry.mode() >> 3) & rights != 0 && !is_group_trusted()
    }

    /// The ids of the users in a group, with `None` for a name that has no account. Returns `None`
    /// if neither file mentions the group.
    fn members_of(&self, group: u32) -> Option<Vec<Option<u32>>> {
        let is_group = |field: &str| field.parse() == Ok(group);
        // A line of `users` is name:password:user:group, and one of `groups` is
        // name:password:group:members.
        let users = || self.users.lines().filter_map(fields);
        let primary = users().filter(|[_, _, _, group]| is_group(group));
        let mut members: Vec<_> = primary.map(|[_, _, id, _]| id.parse().ok()).collect();
        let mut is_mentioned = !members.is_empty();
        let groups = self.groups.lines().filter_map(fields);
        for [_, _, _, names] in groups.filter(|[_, _, group, _]| is_group(group)) {
            is_mentioned = true;
            for name in names.split(',').filter(|name| !name.is_empty()) {
                let account = users().find(|[user, ..]| *user == name);
                members.push(account.and_then(|[_, _, id, _]| id.parse().ok()));
            }
        }
        is_mentioned.then_some(members)
    }
}

/// The first four fields of a line of `/etc/passwd` or `/etc/group`.
fn fields(line: &str) -> Option<[&str; 4]> {
    let mut fields = line.split(':');
    Some([
        fields.next()?,
        fields.next()?,
        fields.next()?,
        fields.next()?,
    ])
}
