//! The client library redis-rs, with its defaults. `tests/redis-clients` has those of other
//! languages.

use std::fs;

use redis::{Client, Connection, RedisError, RedisResult, TypedCommands as _, cmd, pipe};

use crate::cluster::{Cluster, eventually, free_address};

const NODES: u64 = 3;
const INCREMENTS: isize = 1500;

/// Requests on a new connection. The second argument is a key that nothing has used.
type Dialogue = fn(&mut Connection, &str) -> RedisResult<()>;

/// Holds a dialogue with each node of a cluster whose timeouts are as `init` writes them.
fn assert_works(protocol: &str, password: Option<&str>, dialogue: Dialogue) {
    let mut cluster = Cluster::empty();
    let addresses = (0..NODES).map(|_| format!(" --host {0} --clients {0}", free_address()));
    let addresses: String = addresses.collect();
    cluster.expect(&format!("init c --protocol {protocol} {addresses}"), 0, "");
    for id in 0..NODES {
        if let Some(password) = password {
            fs::write(cluster.path("password"), format!("\u{feff}{password}\r\n")).unwrap();
            cluster.edit(id, |config| config.password_file = Some("password".into()));
        }
        cluster.serve(id);
    }

    let login = password.map_or(String::new(), |password| format!(":{password}@"));
    let mut keys = (0_u32..).map(|number| format!("key{number}"));
    for peer in cluster.config(0).peers {
        let client = Client::open(format!("redis://{login}{}", peer.clients)).unwrap();
        eventually(&format!("{protocol} answers in time"), || {
            let mut connection = client.get_connection().unwrap();
            if let Err(error) = dialogue(&mut connection, &keys.next()?) {
                assert!(is_temporary(&error), "{protocol}: {error}");
                return None;
            }
            cmd("QUIT").exec(&mut connection).unwrap();
            Some(())
        });
    }
}

/// Whether a healthy node may give this error, before an election or on a slow machine.
fn is_temporary(error: &RedisError) -> bool {
    error.clone().into_server_errors().is_some_and(|errors| {
        let mut codes = errors.iter().map(|(_, error)| error.code());
        codes.all(|code| matches!(code, "TRYAGAIN" | "UNKNOWN"))
    })
}

fn all_commands(connection: &mut Connection, key: &str) -> RedisResult<()> {
    assert_eq!(connection.get(key)?, None);
    connection.set(key, 41)?;
    assert_eq!(cmd("INCR").arg(key).query::<isize>(connection)?, 42);
    assert_eq!(connection.incr(key, 1)?, 43);
    assert_eq!(connection.get(key)?.as_deref(), Some("43"));
    assert_eq!(connection.del(key)?, 1);
    assert_eq!(connection.del(key)?, 0);
    let reply: String = cmd("CALL").arg(&["Put", key, "blue"]).query(connection)?;
    assert_eq!(reply, r#""Done""#);

    let counter = &format!("{key}:counter");
    let mut pipeline = pipe();
    for _ in 0..INCREMENTS {
        pipeline.incr(counter, 1);
    }
    let counts: Vec<isize> = pipeline.query(connection)?;
    assert_eq!(counts, (1..=INCREMENTS).collect::<Vec<_>>());
    assert_eq!(connection.get_int(counter)?, Some(INCREMENTS));

    let mut transaction = pipe();
    transaction.atomic().set(key, "red").incr(counter, 1);
    transaction.exec(connection).unwrap_err();
    assert_eq!(connection.get(key)?.as_deref(), Some("blue"));
    assert_eq!(connection.incr(counter, 1)?, INCREMENTS + 1);
    Ok(())
}

#[test]
fn raft_answers_commands_and_pipelines_and_refuses_a_transaction() {
    assert_works("raft", None, all_commands);
}

#[test]
fn a_password_from_a_file_with_a_byte_order_mark_is_accepted() {
    assert_works("raft", Some("secret"), all_commands);
}

#[test]
fn del_returns_an_integer_from_every_store() {
    for protocol in ["gossip", "database", "quorum_register"] {
        assert_works(protocol, None, |connection, key| {
            connection.set(key, "blue")?;
            let reply = cmd("DEL").arg(key).query(connection)?;
            assert!(matches!(reply, redis::Value::Int(0 | 1)), "{reply:?}");
            Ok(())
        });
    }
}
