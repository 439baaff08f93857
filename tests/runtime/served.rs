//! Clusters of the protocols without consensus: cache, database, log, gossip and membership.

use std::collections::BTreeMap;
use std::thread;

use quorate_server::member::Value;

use crate::members::{Finished, Members, ask, eventually};

#[test]
fn a_cache_reports_the_age_of_values() {
    // A cache resends nothing, so its first call must outlast the handshakes on a busy machine.
    let mut members = Members::start("cache", 3, "--timeout=call_ms=1000");
    members.check_replies(
        "n1: SET colour green -> OK
         n1: GET colour -> green
         n1: GET colour@CURRENT -> green 0
         n1: GET shape -> (nothing)
         n1: GET shape@STALE -> (nothing) 0
         n1: GET me@home -> (nothing)
         n1: GET colour@OLD -> REFUSED unknown consistency OLD: use CURRENT,
         n1: SET colour@STALE red -> REFUSED writes always go to the store
         n1: DEL colour -> REFUSED cache has no delete:
         n1: INCR colour -> REFUSED cache has no increment:
         n0: GET colour -> NOTLEADER n1",
    );
    for long in [format!("GET {:k>129}", ""), format!("SET v {:v>769}", "")] {
        let refusal = members.ask(1, &long);
        assert!(refusal.starts_with("REFUSED a key has at most 128 bytes"));
    }
    let mut cache = members.connect(1);
    let refusal = ask(&mut cache, "CONSISTENCY old");
    assert!(refusal.starts_with("ERR unknown consistency OLD: use CURRENT,"));
    assert_eq!(ask(&mut cache, "CONSISTENCY current"), "OK");
    members.kill(0);
    let reply = ask(&mut cache, "GET colour");
    assert!(reply.starts_with("UNANSWERED "), "{reply}");
    let stale = ask(&mut cache, "GET colour@STALE");
    let age = stale.strip_prefix("green\n").unwrap();
    let age: u64 = age.parse().unwrap();
    assert!(0 < age && age.is_multiple_of(250), "{age}");
    members.check_replies(
        "n1: GET colour@CURRENT -> UNANSWERED
         n1: SET colour red -> UNKNOWN",
    );
}

#[test]
fn the_database_reads_from_one_replica_only_on_request() {
    let mut members = Members::start("database", 3, "");
    assert_eq!(members.ask(0, "SET colour@ALL green"), "OK");
    members.kill(1);
    members.kill(2);
    let mut client = members.connect(0);
    assert_eq!(ask(&mut client, "CONSISTENCY ONE"), "OK");
    assert_eq!(ask(&mut client, "GET colour"), "green");
    let refusal = ask(&mut client, "CONSISTENCY MOST");
    assert!(refusal.starts_with("ERR "), "{refusal}");
    let Finished { status, output, .. } = members.client("get colour --timeout=2");
    assert_eq!((status, output.as_str()), (3, ""));
}

#[test]
fn the_ring_changes_without_the_first_member_and_the_exit_status_is_true() {
    let mut members = Members::prepare("database", 4, "")
        .with_settings("spares = [3]")
        .bootstrapped();
    members.kill(3);
    assert_eq!(members.ask(1, "MEMBERS ADD 3"), "OK");
    members.kill(0);
    eventually("the announcement", || {
        members.ask(2, "INFO").contains("ring:e1 announced")
    });
    assert_eq!(members.client("members remove 3").status, 0);
    eventually("the abort", || {
        members.ask(1, "INFO").contains("ring:e2 settled")
    });
    assert_eq!(members.ask(1, "SET colour green"), "OK");
    members.kill(2);
    assert_ne!(members.client("--timeout=1 members add 3").status, 0);
}

#[test]
fn the_log_is_read_at_the_first_member_and_appended_to_at_the_others() {
    let members = Members::start("log", 3, "");
    members.check_replies(
        "n1: RPUSH log a -> 1
         n2: RPUSH log b -> 2
         n0: LRANGE log 0 -1 -> a b
         n0: LRANGE log 1 5 -> b
         n0: LRANGE log 0 0 -> a
         n0: LRANGE log -2 -1 -> ERR positions start at 0
         n0: RPUSH log c -> NOTLEADER n1
         n1: LRANGE log 0 -1 -> NOTLEADER n0
         n1: RPUSH other c -> REFUSED the only log is `log`
         n1: GET log -> REFUSED log has no get: use RPUSH log",
    );
    let refusal = members.ask(1, &format!("RPUSH log {:v>769}", ""));
    let expected = "REFUSED an item has at most 768 bytes";
    assert!(refusal.starts_with(expected), "{refusal}");
    assert_eq!(members.ask(0, "LRANGE log 7 -1"), "");
}

#[test]
fn each_item_is_appended_once_and_in_order_while_the_log_restarts() {
    const CLIENTS: usize = 8;
    const ITEMS: usize = 60;
    let mut members = Members::start("log", 3, "");
    let clients = (0..CLIENTS).map(|client| {
        let mut remote = members.connect(1 + client % 2);
        thread::spawn(move || {
            for item in 0..ITEMS {
                let reply = remote.ask(&["RPUSH", "log", &format!("{client}.{item}")]);
                assert!(matches!(reply, Ok(Value::Number(_))), "{reply:?}");
            }
        })
    });
    let clients: Vec<_> = clients.collect();
    members.kill(0);
    members.serve(0, "");
    for client in clients {
        client.join().unwrap();
    }
    let log = members.ask(0, "LRANGE log 0 -1");
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for item in log.lines() {
        let (client, number) = item.split_once('.').unwrap();
        let next = counts.entry(client).or_default();
        assert_eq!(number, next.to_string(), "client {client}");
        *next += 1;
    }
    assert_eq!(counts.len(), CLIENTS);
    assert!(counts.values().all(|count| *count == ITEMS), "{counts:?}");
    assert_eq!(members.info(0, "items"), (CLIENTS * ITEMS).to_string());
}

#[test]
fn gossip_serves_both_sides_of_a_partition_and_keeps_both_writes() {
    let mut members = Members::start("gossip", 3, "--chaos");
    let refusal = members.ask(0, &format!("SET key {:v>4000}", ""));
    let expected = "REFUSED a key has at most 64 bytes and a value 384";
    assert!(refusal.starts_with(expected), "{refusal}");
    members.check_replies(
        "n0: INCR colour -> REFUSED gossip has no increment:
         n0: CHAOS CUT 1 2 -> OK
         n1: CHAOS CUT 0 -> OK
         n2: CHAOS CUT 0 -> OK
         n0: SET colour red -> OK
         n0: SET shape round -> OK
         n0: DEL shape -> 1
         n1: SET colour blue -> OK
         n0: GET colour -> red
         n1: GET colour -> blue
         n0: CHAOS HEAL -> OK
         n1: CHAOS HEAL -> OK
         n2: CHAOS HEAL -> OK",
    );
    for id in 0..3 {
        eventually("both colours", || {
            let colours = members.ask(id, "GET colour");
            ["blue\nred", "red\nblue"].contains(&colours.as_str())
        });
        assert_eq!(members.ask(id, "GET shape"), "(nothing)");
    }
    assert_eq!(members.ask(2, "SET colour violet"), "OK");
    members.kill(1);
    members.serve(1, "");
    eventually("one colour, and no tombstone", || {
        (0..3).all(|id| {
            members.ask(id, "GET colour") == "violet" && members.info(id, "tombstones") == "0"
        })
    });
    assert_eq!(members.info(1, "keys"), "1");
}

#[test]
fn one_worker_runs_the_singleton_service() {
    let mut members = Members::start("membership", 4, "--chaos");
    eventually("a service, to which the other worker refers", || {
        (0..2).any(|id| {
            let referral = format!("NOTLEADER n{id} {}", members.addresses()[id]);
            members.ask(id, "SET colour green") == "OK"
                && members.info(id, "token") != "none"
                && members.ask(1 - id, "SET colour green") == referral
        })
    });
    assert_eq!(members.info(3, "written"), "colour=green");
    let refusal = members.ask(0, "GET colour");
    let expected = "REFUSED membership has no get: ";
    assert!(refusal.starts_with(expected), "{refusal}");
    let refusal = members.ask(2, "SET colour red");
    let is_refused = refusal.starts_with("NOTLEADER") || refusal.starts_with("REFUSED");
    assert!(is_refused, "{refusal}");
    // The incarnations need not be 0, since a busy machine makes members refute wrong suspicions.
    eventually("a view of two live workers", || {
        let view = members.info(1, "view");
        let states = view.split("; ").filter_map(|it| it.rsplit_once(' '));
        states.map(|(state, _)| state).eq(["n0 alive", "n1 alive"])
    });
    members.kill(1);
    let sees = |members: &Members, state: &str| members.info(0, "view").contains(state);
    eventually("a detected failure", || sees(&members, "n1 dead "));
    members.serve(1, "");
    eventually("a new incarnation", || sees(&members, "n1 alive "));
    eventually("the service", || {
        (0..2).any(|id| members.ask(id, "SET colour blue") == "OK")
    });
    assert_eq!(members.info(3, "written"), "colour=blue");
}
