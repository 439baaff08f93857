//! Accounting for the long replies that sessions remember.
//!
//! Sessions belong to the protocol that replicates the keyspace, and their number is bounded. But a
//! reply may take megabytes, and no command of a client frees it. So long replies count towards the
//! quota, and get only a share of it.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::rows::{Table, split_number};
use super::{Keyspace, Limits};
use crate::bytes::Bytes;
use crate::kv::{Record, Records, Reply};
use quorate_machine::Element;

/// The largest [size](Reply::bytes) of a reply that does not count towards the quota.
pub const SHORT_REPLY_BYTES_MAX: usize = 128;

/// Returns the row that accounts for a session's reply, or `None` if the reply is short.
fn row(client: &impl Serialize, record: &Record) -> Option<Bytes> {
    if record.reply.bytes() <= SHORT_REPLY_BYTES_MAX {
        return None;
    }
    let name = postcard::to_extend(client, record.moment.to_be_bytes().to_vec()).ok()?;
    Some(Table::Replies.row(&name))
}

impl Keyspace {
    /// The share of the quota that long replies may take, in bytes: one quarter.
    pub(super) fn reply_bytes_max(&self) -> u64 {
        self.quota() / 4
    }

    /// Records an executed command as [`Records::record`] does, and counts its reply.
    ///
    /// While long replies exceed their share of the quota, the oldest becomes [`Reply::Forgotten`].
    /// Its session stays, so a retry is still not executed again.
    pub fn remember<C: Element + Ord + Serialize + DeserializeOwned>(
        &mut self,
        sessions: &mut Records<C>,
        client: C,
        record: Record,
        clients_max: usize,
    ) {
        let packing = Limits::DEPLOYED.packing;
        if let Some(replaced) = sessions.get(&client).and_then(|old| row(&client, old)) {
            self.rows.set(&replaced, None, packing);
        }
        if let Some(row) = row(&client, &record) {
            let size = (record.reply.bytes() as u64).to_be_bytes();
            self.rows.set(&row, Some(Bytes::from(&size)), packing);
        }
        let now = record.moment;
        sessions.record(client, record, clients_max);
        while self.rows.totals().reply_bytes > 0
            && let Some(oldest) = self.first_row(Table::Replies.rows_from(&[]))
            && let Some((moment, client)) = split_number(&oldest[2..])
        {
            // A reply with the current moment may not have been sent yet, so it is never dropped as
            // excess.
            let is_excess = moment < now && self.reply_bytes_max() < self.rows.totals().reply_bytes;
            if sessions.forgotten() < moment && !is_excess {
                break;
            }
            self.rows.set(&oldest, None, packing);
            if let Ok(client) = postcard::from_bytes(client)
                && let Some(record) = sessions.get(&client)
            {
                let reply = Reply::Forgotten;
                sessions.insert(client, Record { reply, ..*record });
            }
        }
    }
}
