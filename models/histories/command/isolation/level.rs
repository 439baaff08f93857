//! The isolation levels, and which of them imply which.

/// An isolation level. The variants are ordered so that none implies a later one, except that
/// repeatable read and serializability imply each other.
///
/// Every level asks for one order of commits, which is also the order of the versions of each key.
/// A *session* is the sequence of the committed transactions of one client. A transaction of
/// unknown outcome follows the earlier ones of its session, but need not precede the later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Isolation {
    /// Adya's PL-1 (*Weak consistency*, MIT, 1999, §3.2): no cycle of writes, G0. A read returns
    /// only values that somebody wrote, and shows the earlier writes of its own transaction. A read
    /// of a list, without the values that may have been rolled back, is a prefix of the final list.
    ReadUncommitted,
    /// Adya's PL-2: reads see only the final writes of transactions that commit earlier. Biswas &
    /// Enea and the checker AWDIT use this name for a stronger level, which also respects sessions,
    /// and in which successive reads of one transaction do not go back in the order of commits.
    ReadCommitted,
    /// Read committed, and the order of commits agrees with each session.
    StrongSessionReadCommitted,
    /// Read committed, and a transaction that reads a value from a writer sees all writes of that
    /// writer, or later writes of the same keys (Cerone, Bernardi & Gotsman, *A framework for
    /// transactional consistency models with atomic visibility*, CONCUR 2015). A read of a list
    /// reads every value in the list.
    ReadAtomic,
    /// Read atomic, and a transaction sees the earlier ones of its session. This is "read atomic"
    /// in Biswas & Enea (*On the complexity of checking transactional consistency*, OOPSLA 2019)
    /// and in AWDIT (Møldrup & Pavlogiannis, PLDI 2025).
    StrongSessionReadAtomic,
    /// Read committed, and a transaction sees the writes of every transaction that causally
    /// precedes it (Biswas & Enea). A causally precedes B if B read a value that A wrote, if B
    /// follows A in a session, or if a chain of such steps leads from A to B. This level is also
    /// known as transactional causal consistency, or causal+.
    Causal,
    /// Each transaction reads from one snapshot, and two transactions that write the same key do
    /// not overlap (Berenson et al., *A critique of ANSI SQL isolation levels*, SIGMOD 1995, §4.2).
    /// The snapshot may be of any age. PostgreSQL calls this level repeatable read.
    Snapshot,
    /// Snapshot isolation, and a transaction's snapshot includes the earlier transactions of its
    /// session (Daudjee & Salem, *Lazy database replication with snapshot isolation*, VLDB 2006).
    /// This is "snapshot isolation" in Biswas & Enea.
    StrongSessionSnapshot,
    /// Adya's PL-2.99: no cycle of dependencies on items. This level differs from serializability
    /// only for predicate reads, which these histories do not have. MySQL's level of this name is
    /// weaker.
    RepeatableRead,
    /// The transactions take effect one after the other: Adya's PL-3.
    Serializable,
    /// Serializable in an order that agrees with each session (Daudjee & Salem, *Lazy database
    /// replication with ordering guarantees*, ICDE 2004). This is "serializability" in
    /// Biswas & Enea.
    StrongSessionSerializable,
    /// Strong session snapshot isolation, and a transaction's snapshot includes every transaction
    /// that returned before it was called (Daudjee & Salem, 2006).
    StrongSnapshot,
    /// Strong session serializable, and each transaction takes effect between its call and its
    /// return (Papadimitriou, JACM 26(4), 1979).
    StrictSerializable,
}

/// The part of a level that says which versions a read may return, from weak to strong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reads {
    Uncommitted,
    Committed,
    Atomic,
    Causal,
    Snapshot,
    Serial,
}

/// An order of transactions that follows from their clients and times alone, whatever they read.
/// Each variant includes the ones before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientOrder {
    /// No order.
    #[default]
    None,
    /// The order of the transactions of each client.
    Session,
    /// A transaction precedes those that are called after its return.
    RealTime,
}

impl Isolation {
    /// All levels, in the order of their declaration.
    pub const ALL: [Self; 13] = [
        Self::ReadUncommitted,
        Self::ReadCommitted,
        Self::StrongSessionReadCommitted,
        Self::ReadAtomic,
        Self::StrongSessionReadAtomic,
        Self::Causal,
        Self::Snapshot,
        Self::StrongSessionSnapshot,
        Self::RepeatableRead,
        Self::Serializable,
        Self::StrongSessionSerializable,
        Self::StrongSnapshot,
        Self::StrictSerializable,
    ];

    /// True if every history that meets this level meets the other one.
    pub fn implies(self, other: Self) -> bool {
        self.reads() >= other.reads() && self.client_order() >= other.client_order()
    }

    pub(super) fn reads(self) -> Reads {
        match self {
            Self::ReadUncommitted => Reads::Uncommitted,
            Self::ReadCommitted | Self::StrongSessionReadCommitted => Reads::Committed,
            Self::ReadAtomic | Self::StrongSessionReadAtomic => Reads::Atomic,
            Self::Causal => Reads::Causal,
            Self::Snapshot | Self::StrongSessionSnapshot | Self::StrongSnapshot => Reads::Snapshot,
            Self::RepeatableRead
            | Self::Serializable
            | Self::StrongSessionSerializable
            | Self::StrictSerializable => Reads::Serial,
        }
    }

    pub(super) fn client_order(self) -> ClientOrder {
        match self {
            Self::ReadUncommitted
            | Self::ReadCommitted
            | Self::ReadAtomic
            | Self::Snapshot
            | Self::RepeatableRead
            | Self::Serializable => ClientOrder::None,
            Self::StrongSessionReadCommitted
            | Self::StrongSessionReadAtomic
            | Self::Causal
            | Self::StrongSessionSnapshot
            | Self::StrongSessionSerializable => ClientOrder::Session,
            Self::StrongSnapshot | Self::StrictSerializable => ClientOrder::RealTime,
        }
    }

    /// The weakest level whose rules are at least as strong as both `reads` and `order`.
    pub(super) fn weakest_with(reads: Reads, order: ClientOrder) -> Self {
        let suffices = |level: &Self| level.reads() >= reads && level.client_order() >= order;
        Self::ALL
            .into_iter()
            .find(suffices)
            .unwrap_or(Self::StrictSerializable)
    }
}

/// A set of levels.
#[derive(Clone, Copy, Default)]
pub(super) struct Levels(u16);

impl Levels {
    pub(super) fn contains(self, level: Isolation) -> bool {
        self.0 & (1 << level as u16) != 0
    }

    /// Adds `weakest`, and every level that implies it.
    pub(super) fn add_from(&mut self, weakest: Isolation) {
        for level in Isolation::ALL {
            self.0 |= u16::from(level.implies(weakest)) << level as u16;
        }
    }
}
