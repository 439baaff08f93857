//! A node's files as editors and shells save them.

use std::fs;

use crate::cluster::Cluster;

/// Gives a node a password, saves its three files anew, and requires that they mean the same.
fn assert_unchanged_by(encode: fn(&str) -> Vec<u8>) {
    let cluster = Cluster::init(1, "--protocol raft");
    fs::write(cluster.path("password"), "sésame\n").unwrap();
    cluster.edit(0, |config| config.password_file = Some("password".into()));
    let secret = || cluster.config(0).options().unwrap().keys.unwrap().secret;
    let before = secret().public();
    for file in ["n0.toml", "n0.key", "password"].map(|name| cluster.path(name)) {
        let text = fs::read_to_string(&file).unwrap().replace('\n', "\r\n");
        fs::write(file, encode(&format!("\u{feff}{text}"))).unwrap();
    }
    assert_eq!(secret().public(), before);
    assert_eq!(cluster.config(0).password().unwrap().unwrap(), "sésame");
}

#[test]
fn a_byte_order_mark_and_crlf_change_nothing() {
    assert_unchanged_by(|text| text.into());
    assert_unchanged_by(|text| text.encode_utf16().flat_map(u16::to_le_bytes).collect());
}

#[test]
fn a_password_in_another_encoding_is_refused_with_the_cause() {
    let cluster = Cluster::init(1, "--protocol raft");
    fs::write(cluster.path("password"), b"s\xe9same\n").unwrap();
    cluster.edit(0, |config| config.password_file = Some("password".into()));
    let error = cluster.config(0).password().unwrap_err().to_string();
    assert!(
        error.contains("password") && error.contains("not UTF-8 text"),
        "{error}"
    );
}
