//! Collections whose order differs between equal values, like those of the crate `im`.

use std::cmp::Ordering;
use std::collections::{HashMap, HashSet};
use std::hash::{Hash, Hasher};

use serde::{Deserialize, Serialize};

use crate::read_as;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Tables {
    by_name: HashMap<String, HashSet<u32>>,
    by_pair: HashMap<(u32, bool), Option<u32>>,
}

// Encoding uses neither the order nor the hash.

impl Ord for Tables {
    fn cmp(&self, _: &Self) -> Ordering {
        unreachable!()
    }
}

impl PartialOrd for Tables {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for Tables {
    fn hash<H: Hasher>(&self, _: &mut H) {
        unreachable!()
    }
}

#[test]
fn hash_tables_of_any_size_are_read_back() {
    for size in [0, 1, 2, 8, 200, 20_000] {
        let tables = Tables {
            by_name: (0..size)
                .map(|key| (key.to_string(), (0..key % 7).collect()))
                .collect(),
            by_pair: (0..size)
                .map(|key| ((key / 2, key % 2 == 0), key.checked_sub(5)))
                .collect(),
        };
        assert_eq!(read_as(&tables), Ok(tables));
    }
}
