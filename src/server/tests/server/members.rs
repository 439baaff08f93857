//! The commands `member add` and `member remove`.

use std::fs;
use std::process::Stdio;

use quorate::server::Failure;
use quorate::udp::SecretKey;
use serde_json::{Value, json};

use crate::cluster::{Cluster, Process, eventually, free_address};
use crate::peers::await_health;

fn add_line(address: &str, timeout: u32) -> String {
    format!(
        "member add --host {address} --clients {address} --timeout {timeout} --config c/n0.toml"
    )
}

/// Adds the node `id` as an operator does, who starts it while the command waits.
pub(crate) fn add(cluster: &mut Cluster, id: u64, address: &str) {
    let mut command = cluster.command(&add_line(address, 200));
    let mut adding = Process(command.stdout(Stdio::null()).spawn().unwrap());
    let config = cluster.path(&format!("n{id}.toml"));
    eventually("the config file is written", || {
        config.exists().then_some(())
    });
    cluster.serve(id);
    assert!(adding.0.wait().unwrap().success());
}

fn remove(cluster: &Cluster, id: u64) {
    let line = format!("member remove n{id} --timeout 200 --config c/n0.toml");
    cluster.expect(&line, 0, "is removed");
}

#[test]
fn a_lost_disk_is_replaced_by_a_new_node_at_the_same_address() {
    let mut cluster = Cluster::start(3, "--set snapshot_entries=2");
    (0..8).for_each(|_| drop(cluster.request(0, "INCR n").unwrap()));
    cluster.kill(1);
    fs::remove_dir_all(cluster.path("n1")).unwrap();
    let address = cluster.config(1).peers.remove(1).address;
    cluster.expect(&add_line(&address, 200), 2, "remove n1 first");
    let taken = cluster.config(0).peers.remove(0).clients;
    let line = format!("member add --host {} --clients {taken}", free_address());
    cluster.expect(&format!("{line} --config c/n0.toml"), 2, "client port");
    cluster.expect(
        "member remove 7 --config c/n0.toml",
        2,
        "never been a member",
    );

    // Without n2, the voters would be n0 and the lost n1.
    eventually("the refusal is explained", || {
        let mut removal = cluster.command("member remove 2 --timeout 1 --config c/n0.toml");
        let errors = String::from_utf8(removal.output().unwrap().stderr).unwrap();
        errors.contains("{n1} did not answer").then_some(())
    });
    remove(&cluster, 1);
    remove(&cluster, 1);
    add(&mut cluster, 3, &address);

    cluster.kill(0);
    cluster.call("Increment n 1", 0, r#""9""#);
    let rows = cluster.status();
    assert!(
        rows.len() == 3 && rows[2]["voters"] == json!([0, 2, 3]),
        "{rows:?}"
    );
}

#[test]
fn a_node_that_was_down_learns_the_new_member_and_remembers_it() {
    let mut cluster = Cluster::start(3, "");
    cluster.kill(2);
    add(&mut cluster, 3, &free_address());
    cluster.request(0, "SET a b").unwrap();
    cluster.serve(2);
    remove(&cluster, 0);
    eventually("n2 knows the voters", || {
        let rows = cluster.status();
        let is_known = |row: &Value| row["voters"] == json!([1, 2, 3]);
        rows.iter().all(is_known).then_some(())
    });

    // n2 and n3 are a majority only if n2 has kept the key of n3.
    (0..4).for_each(|id| cluster.kill(id));
    (2..4).for_each(|id| cluster.serve(id));
    assert_eq!(cluster.request(2, "GET a"), Ok(Some("b".into())));
}

#[test]
fn an_interrupted_addition_is_finished_without_a_second_journal_and_no_id_is_reused() {
    let mut cluster = Cluster::init(1, "");
    let address = free_address();
    cluster.expect(&add_line(&address, 1), 1, "cannot reach n0");
    cluster.serve(0);
    eventually("the learner is missed", || {
        let output = cluster.command(&add_line(&address, 1)).output().unwrap();
        assert!(!output.status.success());
        String::from_utf8(output.stderr)
            .unwrap()
            .contains("n1 has not caught up")
            .then_some(())
    });

    // The operator has moved the journal to the new host.
    fs::rename(cluster.path("n1"), cluster.path("moved")).unwrap();
    cluster.edit(1, |config| config.data = "moved".into());
    cluster.serve(1);
    cluster.expect(&add_line(&address, 200), 0, "n1 is a voter");
    cluster.expect(&add_line(&address, 200), 0, "n1 is a voter already");
    assert!(!cluster.path("n1").exists() && !cluster.path("n2.key").exists());

    // A second operator, who has other files, asks for the same id.
    let claim = |cluster: &Cluster| {
        let key = SecretKey::generate().unwrap().public();
        let line = format!("MEMBER Add 1 {0} {0} {key}", free_address());
        let is_taken = |id| matches!(cluster.request(id, &line), Err(Failure::Failed(_)));
        eventually("the leader refuses", || (0..2).any(is_taken).then_some(()));
    };
    claim(&cluster);
    remove(&cluster, 1);
    claim(&cluster);
    cluster.expect("member remove 0 --config c/n0.toml", 2, "the last voter");
    cluster.kill(1);
    for name in ["n1.key", "n1.toml"] {
        fs::remove_file(cluster.path(name)).unwrap();
    }
    add(&mut cluster, 2, &address);
}

#[test]
fn no_damage_to_the_list_of_members_expels_one() {
    let mut cluster = Cluster::start(3, "");
    add(&mut cluster, 3, &free_address());
    remove(&cluster, 1);
    cluster.kill(1);
    let path = cluster.path("n0/members.json");
    let read = || -> Value { serde_json::from_slice(&fs::read(&path).unwrap()).unwrap() };
    eventually("n0 has retired n1", || {
        (read()["roster"]["retired"] == json!([1])).then_some(())
    });
    cluster.kill(0);
    let mut file = read();
    file["roster"]["retired"] = json!([3]);
    fs::write(&path, file.to_string()).unwrap();
    cluster.expect(
        "serve --config c/n0.toml",
        2,
        "members.json: the file is damaged",
    );

    // The earlier format has no checksum.
    let added = &file["roster"]["added"];
    let mut wrong_key = added.clone();
    wrong_key["3"]["key"] = SecretKey::generate().unwrap().public().to_string().into();
    let earlier = [(added, 3), (added, 2), (added, 0), (&wrong_key, 1)]
        .map(|(added, retired)| Some(json!({ "added": added, "retired": [retired] })));
    for content in earlier.into_iter().chain([None]) {
        match content {
            Some(content) => fs::write(&path, content.to_string()).unwrap(),
            None => fs::remove_file(&path).unwrap(),
        }
        cluster.serve(0);
        await_health(&cluster);
        eventually("the file is repaired", || {
            let roster = &read()["roster"];
            (roster["retired"] == json!([1]) && roster["added"] == file["roster"]["added"])
                .then_some(())
        });
        let rows = cluster.status();
        assert!(rows.len() == 3 && rows.iter().all(|row| row["voters"] == json!([0, 2, 3])));
        cluster.kill(0);
    }
}
