//! # Epidemics, as in the paper
//!
//! Every *site* has a copy of a database, and answers its clients from that copy at once. An update
//! then spreads like an infection. *Rumor mongering* is quick and cheap, but may miss a site.
//! *Anti-entropy* compares whole databases, which is expensive, but in the end misses nobody. So
//! the first runs often, and the second backs it up.
//!
//! ```text
//! n0       n1       n2
//! a  hot   -        -     A client updates a key at n0. The update is a hot rumor there.
//! a  hot   a  hot   -     n0 tells a random site, n1, to which the rumor is news.
//! a        a  hot   -     n0 happens to tell n1 again, tosses a coin, and loses interest.
//! a        a        -     n1 tells n0, and loses interest too. The rumor has missed n2.
//! a        a        a     n2 resolves its differences with a random site, and catches up.
//! ```
//!
//! Of two values for a key, the one with the larger timestamp wins. A site cannot delete a key by
//! forgetting it, since anti-entropy would bring the old value back. So a deletion is an update
//! too, with the value NIL: a *death certificate*.
//!
//! | the paper | here |
//! |---|---|
//! | `s.ValueOf`, a pair `(v, t)` for each key | [`ValueOf`], which is `node.durable`, and [`Entry`] |
//! | NIL | `None` |
//! | `Update[v]` and `Now[]` | [`Call::Update`] and [`Timestamp`] |
//! | `ResolveDifference[s, s']`, push-pull | [`Message::Push`] and [`Message::Pulled`] |
//! | *susceptible*, *infective*, *removed* | lacks the update; has it in [`Volatile::hot`]; has it, but not there |
//!
//! - **Source.** Demers et al., *Epidemic Algorithms for Replicated Database Maintenance*, PODC
//!   1987: §1.1 notation, §1.3 anti-entropy, §1.4 rumor mongering (push, with feedback and a coin),
//!   §1.5 the one backing up the other, and §2 death certificates.
//! - **Guarantees.** Once updates and faults end, *all sites converge* and *rumors die out*. At the
//!   site of a client, *an update stays until another replaces it*, and *a replaced value never
//!   returns*. Even *connected sites converge while a partition lasts*.
//! - **Assumes.** The sites are fixed and not Byzantine, and their disks keep what they have
//!   acknowledged. Messages may be lost, repeated or late.
//! - **Leaves out.** Checksums and lists of recent updates (§1.3), the discarding of old death
//!   certificates (§2), and spatial distributions (§3). The full protocol,
//!   `src/protocols/src/storage/gossip.rs`, exchanges digests, and garbage-collects its death
//!   certificates.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use core::ops::{Bound, Range};
use core::time::Duration;

use quorate_machine::protocol::{Node, Protocol};
use quorate_machine::{CallId, Map, NodeId, state};

/// The paper's `k`: after each unnecessary contact, a site loses interest in a rumor with
/// probability `1 / K`. With 2, a rumor misses about 6% of many sites (§1.4).
const K: usize = 2;
/// The most that a message needs for an entry, besides its key and its value.
const ENTRY_BYTES: usize = 64;

/// The name of an item in the database.
pub type Key = String;

/// A site's copy of the database (§1.1).
pub type ValueOf = Map<Key, Entry>;

state! {
    /// The protocol, which has no settings.
    #[serde(transparent)]
    pub struct Epidemics {
        settings: NoSettings,
        /// The transport's limit, once the site is deployed.
        #[serde(skip)]
        message_bytes_max: Option<usize>,
    }

    struct NoSettings;

    /// Orders the updates of one key: by `count`, and then by `site`.
    ///
    /// The paper's `Now[]` reads a clock, and must be globally unique. A machine has no clock, so
    /// this is a logical time.
    #[derive(Copy)]
    pub struct Timestamp {
        /// One more than the count of the entry that the update replaced at its own site.
        pub count: u64,
        /// The site at which the client made the update.
        pub site: NodeId,
    }

    /// The latest update of a key that a site knows.
    pub struct Entry {
        /// The value. With `None`, the entry is a death certificate (§2).
        pub v: Option<String>,
        /// The time of the update.
        pub t: Timestamp,
    }

    /// A client's request. The reply is the key's value at this site after the request.
    pub enum Call {
        /// Sets the value of a key. `None` deletes the key.
        Update(Key, Option<String>),
        /// Reads this site's copy, which may be out of date.
        Read(Key),
    }

    /// A message between sites.
    pub enum Message {
        /// A hot rumor of the sender.
        Rumor(Key, Entry),
        /// The feedback that the rumor with this timestamp was no news to the sender.
        AlreadyKnown(Key, Timestamp),
        /// The first half of `ResolveDifference`: the whole database of the site that begins it.
        Push(ValueOf),
        /// The second half: the entries in which the other site was ahead.
        Pulled(ValueOf),
        /// Not in the paper: the next entries of a database that is too long for one `Push`.
        Part(ValueOf),
        /// The answer to the `Part` that ends with this key.
        Taken(Key),
    }

    /// The periodic activities of a site.
    pub enum Timer {
        /// The next cycle of rumor mongering. Runs only while the site has hot rumors.
        Rumors,
        /// The next cycle of anti-entropy. Always runs.
        AntiEntropy,
    }

    /// The state that a crash erases. Anti-entropy spreads the updates whose rumors are lost so.
    #[derive(Default)]
    pub struct Volatile {
        /// The keys whose entries this site is still spreading as rumors.
        pub hot: BTreeSet<Key>,
        /// The last key that each partner has taken, while it gets the database in parts.
        pub taken: BTreeMap<NodeId, Key>,
    }
}

/// The protocol, with no limit on its messages until it is deployed.
#[expect(non_upper_case_globals, reason = "it is written like a unit struct")]
pub const Epidemics: Epidemics = Epidemics {
    settings: NoSettings,
    message_bytes_max: None,
};

type Site = Node<Epidemics>;

impl Protocol for Epidemics {
    type Call = Call;
    type Reply = Option<String>;
    type Message = Message;
    type Timer = Timer;
    type Durable = ValueOf;
    type Volatile = Volatile;

    fn on_start(&self, site: &mut Site) {
        site.set_timer(Timer::AntiEntropy);
    }

    fn on_call(&self, site: &mut Site, id: CallId, call: Call) {
        match call {
            // Not in the paper: an entry that no message can carry would never spread.
            Call::Update(key, v) if !self.fits(bytes(&key, v.as_ref())) => site.refuse(id),
            // §1.1: `s.ValueOf ← (v, Now[])`.
            Call::Update(key, v) => {
                let t = now(site, &key);
                site.durable.insert(key.clone(), Entry { v: v.clone(), t });
                become_infective(site, key);
                site.reply(id, v);
            }
            // To a client, a death certificate is the same as no entry.
            Call::Read(key) => {
                let v = site.durable.get(&key).and_then(|entry| entry.v.clone());
                site.reply(id, v);
            }
        }
    }

    fn on_message(&self, site: &mut Site, from: NodeId, message: Message) {
        match message {
            Message::Rumor(key, entry) => hear_rumor(site, from, key, entry),
            Message::AlreadyKnown(key, t) => maybe_lose_interest(site, &key, t),
            Message::Push(theirs) => self.resolve_difference(site, from, &theirs),
            Message::Pulled(newer) => take_newer(site, &newer),
            Message::Part(theirs) => take_part(site, from, &theirs),
            Message::Taken(key) => self.on_taken(site, from, key),
        }
    }

    fn on_timer(&self, site: &mut Site, timer: Timer) {
        match timer {
            Timer::Rumors => spread_rumors(site),
            Timer::AntiEntropy => self.begin_anti_entropy(site),
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        match timer {
            Timer::Rumors => Duration::from_millis(100)..Duration::from_millis(120),
            Timer::AntiEntropy => Duration::from_secs(1)..Duration::from_millis(1200),
        }
    }

    fn with_message_limit(mut self, bytes_max: usize) -> Self {
        self.message_bytes_max = Some(bytes_max);
        self
    }
}

// §1.1: Timestamps.

/// A timestamp for an update of `key`, later than any that this site has seen for that key.
fn now(site: &Site, key: &Key) -> Timestamp {
    let latest = site.durable.get(key).map_or(0, |entry| entry.t.count);
    Timestamp {
        count: latest.saturating_add(1),
        site: site.id,
    }
}

/// True if `entry` is later than what `database` has for `key`. Death certificates are compared
/// like any other entries, which is how they cancel the old copies that they meet (§2).
fn is_news(database: &ValueOf, key: &Key, entry: &Entry) -> bool {
    database.get(key).is_none_or(|known| entry.t > known.t)
}

/// The paper's `FOR SOME s' ∈ S`: another site, chosen uniformly at random, if there is one.
fn some_other_site(site: &mut Site) -> Option<NodeId> {
    let others = site.members.difference(site.id.into());
    others.iter().nth(site.choose(others.len()))
}

// §1.3: Anti-entropy.

impl Epidemics {
    fn begin_anti_entropy(&self, site: &mut Site) {
        if let Some(partner) = some_other_site(site) {
            let entries = site.durable.iter();
            if self.fits(
                entries
                    .map(|(key, entry)| bytes(key, entry.v.as_ref()))
                    .sum(),
            ) {
                site.send(partner, Message::Push(site.durable.clone()));
            } else {
                self.push_part(site, partner);
            }
        }
        site.set_timer(Timer::AntiEntropy);
    }

    /// Push-pull: for each key, the site with the smaller timestamp takes the other's entry.
    fn resolve_difference(&self, site: &mut Site, partner: NodeId, theirs: &ValueOf) {
        take_newer(site, theirs);
        let own = site.durable.iter();
        let newer = self.first_part(own.filter(|(key, entry)| is_news(theirs, key, entry)));
        if !newer.is_empty() {
            site.send(partner, Message::Pulled(newer));
        }
    }
}

/// The entries do not become hot rumors again. This is the conservative choice of §1.5: most sites
/// probably know them already.
fn take_newer(site: &mut Site, entries: &ValueOf) {
    for (key, entry) in entries {
        if is_news(&site.durable, key, entry) {
            site.durable.insert(key.clone(), entry.clone());
            // A rumor about the entry that this one replaces is obsolete.
            site.volatile.hot.remove(key);
        }
    }
}

// §1.4: Rumor mongering.

fn become_infective(site: &mut Site, key: Key) {
    // Setting a running timer would restart it, so steady updates would hold back all rumors.
    if site.volatile.hot.is_empty() {
        site.set_timer(Timer::Rumors);
    }
    site.volatile.hot.insert(key);
}

/// An infective site periodically shares its hot rumors with a random site.
fn spread_rumors(site: &mut Site) {
    if site.volatile.hot.is_empty() {
        return;
    }
    let Some(partner) = some_other_site(site) else {
        return;
    };
    for key in site.volatile.hot.clone() {
        if let Some(entry) = site.durable.get(&key).cloned() {
            site.send(partner, Message::Rumor(key, entry));
        }
    }
    site.set_timer(Timer::Rumors);
}

/// A susceptible site becomes infective. Any other site says that the contact was unnecessary.
fn hear_rumor(site: &mut Site, from: NodeId, key: Key, entry: Entry) {
    if is_news(&site.durable, &key, &entry) {
        site.durable.insert(key.clone(), entry);
        become_infective(site, key);
    } else {
        site.send(from, Message::AlreadyKnown(key, entry.t));
    }
}

/// After an unnecessary contact, an infective site is removed with probability `1 / K`.
fn maybe_lose_interest(site: &mut Site, key: &Key, t: Timestamp) {
    // Late feedback about an earlier update of the key says nothing about the present rumor.
    let is_current = site.durable.get(key).is_some_and(|entry| entry.t == t);
    if is_current && site.volatile.hot.contains(key) && site.choose(K) == 0 {
        site.volatile.hot.remove(key);
    }
}

// Not in the paper: a database that is longer than a message is pushed in parts. Each part waits
// for the answer to the last, since a burst would overflow the same queue in every cycle.

fn bytes(key: &Key, v: Option<&String>) -> usize {
    ENTRY_BYTES + key.len() + v.map_or(0, String::len)
}

impl Epidemics {
    fn fits(&self, bytes: usize) -> bool {
        self.message_bytes_max.is_none_or(|max| bytes <= max)
    }

    /// The first entries that fit a message. One that was stored under a higher limit is left out.
    fn first_part<'a>(&self, entries: impl Iterator<Item = (&'a Key, &'a Entry)>) -> ValueOf {
        let mut part = ValueOf::default();
        let mut total = 0;
        for (key, entry) in entries.filter(|(key, entry)| self.fits(bytes(key, entry.v.as_ref()))) {
            total += bytes(key, entry.v.as_ref());
            if !self.fits(total) {
                break;
            }
            part.insert(key.clone(), entry.clone());
        }
        part
    }

    /// If a part or its answer is lost, the next cycle with this partner goes on from that part.
    fn push_part(&self, site: &mut Site, partner: NodeId) {
        let taken = site.volatile.taken.get(&partner).cloned();
        let start = taken.map_or(Bound::Unbounded, Bound::Excluded);
        let part = self.first_part(site.durable.range((start, Bound::Unbounded)));
        if part.is_empty() {
            site.volatile.taken.remove(&partner);
        } else {
            site.send(partner, Message::Part(part));
        }
    }

    fn on_taken(&self, site: &mut Site, partner: NodeId, key: Key) {
        // A repeated answer must not double the stream of parts.
        if site.volatile.taken.get(&partner) < Some(&key) {
            site.volatile.taken.insert(partner, key);
            self.push_part(site, partner);
        }
    }
}

fn take_part(site: &mut Site, partner: NodeId, theirs: &ValueOf) {
    take_newer(site, theirs);
    if let Some((last, _)) = theirs.last() {
        site.send(partner, Message::Taken(last.clone()));
    }
}
