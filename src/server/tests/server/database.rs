//! The two ways in which the database writes.

use crate::cluster::Cluster;

#[test]
fn a_new_database_agrees_on_its_writes() {
    let cluster = Cluster::start(1, "--protocol database --set replication_factor=1");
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
