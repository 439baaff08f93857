//! A coordinator's next stamp is later than all that it has seen, however slow its clock is.

use super::collection::{DELETED, OUTSIDER, ask, delete_and_collect, members, read, write};

#[test]
fn a_write_with_a_slow_clock_follows_the_earlier_write_of_its_coordinator() {
    for node in [1, OUTSIDER] {
        let mut network = members();
        ask(&mut network, node, None, write(500, "k", Some("A")));
        ask(&mut network, node, None, write(1, "k", Some("B")));
        assert_eq!(read(&mut network, 0, None, "k").unwrap(), ["B"]);
    }
}

#[test]
fn a_write_with_a_slow_clock_follows_what_its_coordinator_has_stored_or_read() {
    for node in [1, OUTSIDER] {
        let mut network = members();
        ask(&mut network, 0, None, write(500, "k", Some("A")));
        read(&mut network, OUTSIDER, None, "k");
        ask(&mut network, node, None, write(1, "k", Some("B")));
        assert_eq!(read(&mut network, 0, None, "k").unwrap(), ["B"]);
    }
}

/// The read finds no stamp, since the tombstone is gone. The write must still be later.
#[test]
fn a_write_with_a_slow_clock_follows_the_collected_delete_that_its_coordinator_has_read() {
    let mut network = members();
    delete_and_collect(&mut network);
    read(&mut network, OUTSIDER, None, DELETED);
    ask(&mut network, OUTSIDER, None, write(1, DELETED, Some("A")));
    assert_eq!(read(&mut network, 0, None, DELETED).unwrap(), ["A"]);
}
