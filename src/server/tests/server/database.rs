//! The two ways in which the database writes.

use quorate::server::client::Client;

use crate::cluster::{Cluster, PATIENCE, eventually};

#[test]
fn a_new_database_agrees_on_its_writes() {
    let cluster = Cluster::start(1, "--protocol database");
    assert_eq!(cluster.config(0).settings["writes"], "agreed".into());
    cluster.call("Increment n 2", 0, "2");
    for words in ["Read n One", r#"Write [["a","1"],["b","2"]] Quorum"#] {
        cluster.call(words, 1, "--set writes=last-write-wins");
    }
}

#[test]
fn a_config_without_the_setting_lets_the_last_write_win() {
    let mut cluster = Cluster::start(1, "--protocol database --set writes=last-write-wins");
    cluster.call(r#"Write [["a","1"],["b","2"]] Quorum"#, 0, "Done");
    cluster.kill(0);
    cluster.edit(0, |config| config.settings.clear());
    cluster.serve(0);
    cluster.call("Read b One", 0, "2");
    cluster.call("Increment a 1", 1, r#"writes = "agreed""#);
}

#[test]
fn batches_go_on_while_a_node_is_down_and_reach_it_later() {
    let mut cluster = Cluster::init(3, "--protocol database --set writes=last-write-wins");
    (0..2).for_each(|id| cluster.serve(id));
    let config = cluster.config(0);
    let mut client = Client::connect(&config, config.peer(0).unwrap(), PATIENCE).unwrap();
    let count = 1100;
    for number in 0..count {
        let writes = format!(r#"[["a{number}","1"],["b{number}","2"]]"#);
        let words = ["CALL", "Write", &writes, "One"];
        assert_eq!(
            client.request(&words, PATIENCE),
            Ok(Some(r#""Done""#.into()))
        );
    }
    cluster.serve(2);
    eventually("n2 has all keys", || {
        (cluster.status()[2]["stored_keys"] == 2 * count).then_some(())
    });
}
