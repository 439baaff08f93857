//! The resource that a lease protects. It refuses a write whose fencing token is smaller than one
//! that it has accepted.

use super::{
    Deserialize, Epoch, Event, Lease, Message, NodeId, Outbox, Serialize, State, String,
    VALUE_BYTES_MAX,
};

/// The resource's durable state.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Resource {
    /// The largest accepted token.
    pub epoch: Epoch,
    /// The number of the last accepted write with that token.
    pub number: u64,
    /// The value written last.
    pub value: String,
}

impl Lease {
    /// Accepts or refuses a write.
    pub(super) fn on_write(
        state: &mut State<Self>,
        from: NodeId,
        epoch: Epoch,
        number: u64,
        value: String,
        out: &mut Outbox<Self>,
    ) {
        let resource = &mut state.durable.resource;
        if value.len() > VALUE_BYTES_MAX {
            return; // No correct holder sends this.
        }
        if epoch < resource.epoch {
            out.emit(Event::Refused { epoch });
            out.send(from, Message::Fenced { epoch });
            return;
        }
        if (epoch, number) > (resource.epoch, resource.number) {
            *resource = Resource {
                epoch,
                number,
                value,
            };
            out.emit(Event::Accepted { from, epoch });
        }
        // A duplicate has no effect, but is answered too, because the first answer may have been
        // lost.
        out.send(from, Message::Written { epoch, number });
    }
}
