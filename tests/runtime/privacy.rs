//! The modes of files with keys and passwords, and those files as a secret of Kubernetes.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::path::Path;

use quorate_server::settings::privacy::Accounts;
use tempfile::TempDir;

use crate::members::{Members, quorate, run};

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// A directory that everybody can enter.
fn public_directory() -> TempDir {
    let directory = TempDir::new_in("/tmp").unwrap();
    chmod(directory.path(), 0o755);
    directory
}

#[test]
fn a_secret_is_private_if_no_other_account_can_get_at_it() {
    let directory = public_directory();
    let file = directory.path().join("secret");
    fs::write(&file, "").unwrap();
    let owner = fs::metadata(&file).unwrap().uid();
    let group = fs::metadata(&file).unwrap().gid();
    let accounts = |eves_group: u32, members: &str| Accounts {
        users: format!("quorate:x:70001:{group}:::\neve:x:70002:{eves_group}:::\n"),
        groups: format!("ours:x:{group}:{members}\n"),
        me: Some(70_001),
    };
    let alone = accounts(70_002, "quorate");
    let with_eve = accounts(70_002, "quorate,eve");
    for (accounts, file_mode, directory_mode, is_private) in [
        (&with_eve, 0o600, 0o755, true),
        (&alone, 0o440, 0o755, true),
        (&alone, 0o640, 0o755, true),
        (&with_eve, 0o640, 0o755, false),
        (&accounts(group, ""), 0o640, 0o755, false),
        (&accounts(70_002, "from-elsewhere"), 0o640, 0o755, false),
        (&Accounts::default(), 0o640, 0o755, owner == 0),
        (&alone, 0o644, 0o755, false),
        (&alone, 0o644, 0o711, false),
        (&alone, 0o602, 0o755, false),
        (&alone, 0o644, 0o750, true),
        (&with_eve, 0o644, 0o750, false),
        (&with_eve, 0o644, 0o700, true),
    ] {
        chmod(&file, file_mode);
        chmod(directory.path(), directory_mode);
        let case = format!("{file_mode:o} in {directory_mode:o} with {accounts:?}");
        assert_eq!(accounts.is_private(&file).unwrap(), is_private, "{case}");
    }
    // A link leads out of the closed directory, or a second name does.
    let public = public_directory();
    fs::write(public.path().join("exposed"), "").unwrap();
    chmod(&public.path().join("exposed"), 0o644);
    symlink(public.path().join("exposed"), directory.path().join("link")).unwrap();
    assert!(!alone.is_private(&directory.path().join("link")).unwrap());
    fs::hard_link(&file, public.path().join("second")).unwrap();
    assert!(!alone.is_private(&file).unwrap());
}

/// `kubectl create secret --from-file DIRECTORY` makes a key of each regular file's name, and skips
/// subdirectories. It fails unless every key has only letters, digits, `-`, `_` and `.`.
#[test]
fn the_directory_of_the_kubernetes_page_makes_a_valid_secret() {
    let page = include_str!("../../models/book/operations/hosts.md");
    let init = page.lines().find(|line| line.starts_with("quorate init "));
    let arguments = init.unwrap().strip_prefix("quorate ").unwrap();
    assert!(page.contains("kubectl create secret generic quorate --from-file prod\n"));
    let directory = TempDir::new().unwrap();
    for command in [
        arguments,
        "extend prod --host quorate-3.quorate",
        "rekey prod 0",
    ] {
        let finished = run(quorate(command).current_dir(&directory));
        assert_eq!(finished.status, 0, "{command}: {finished:?}");
    }
    let prod = directory.path().join("prod");
    let keys: Vec<String> = fs::read_dir(&prod)
        .unwrap()
        .map(Result::unwrap)
        .filter(|entry| entry.path().is_file())
        .map(|entry| entry.file_name().into_string().unwrap())
        .collect();
    for key in &keys {
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
        assert!(key.chars().all(is_allowed), "{key}");
    }
    for needed in [
        "n1.toml",
        "n1.key",
        "clients.password",
        "operators.password",
    ] {
        assert!(keys.iter().any(|key| key == needed), "{needed}: {keys:?}");
    }
    assert!(prod.join("systemd/quorate@.service").is_file());
}

#[test]
fn a_member_takes_secrets_as_kubernetes_mounts_them() {
    let members = Members::prepare("register", 1, "");
    let volume = public_directory();
    let version = volume.path().join("..2026_01_01");
    fs::create_dir(&version).unwrap();
    chmod(&version, 0o755);
    symlink("..2026_01_01", volume.path().join("..data")).unwrap();
    let names = ["n0.toml", "n0.key", "operators.password"];
    for name in names {
        fs::copy(members.settings[0].with_file_name(name), version.join(name)).unwrap();
        symlink(format!("..data/{name}"), volume.path().join(name)).unwrap();
        chmod(&version.join(name), 0o440);
    }
    let check = || run(quorate("serve --check-config --config").arg(volume.path().join("n0.toml")));
    // Only root can give a file to the pod's group.
    let give = |name: &&str| chown(version.join(name), Some(0), Some(70_003)).is_ok();
    if names.iter().all(give) {
        assert_eq!(check().errors, "");
    }
    for name in ["operators.password", "n0.key"] {
        chmod(&version.join(name), 0o644);
        let refusal = check();
        assert_eq!(refusal.status, 2);
        assert!(refusal.errors.contains("others can read"), "{refusal:?}");
    }
}
