//! A log with a primary, n0, and a backup, n1. Its models and seeded bugs are the rows of a table.

use quorate::prelude::*;

state! {
    struct Backup;
    struct Append(char);
    enum Message { Copy { index: usize, record: char }, Has { count: usize } }
}

const PRIMARY: NodeId = NodeId(0);
const BACKUP: NodeId = NodeId(1);

impl Protocol for Backup {
    type Call = Append;
    type Reply = usize; // The index of the record.
    type Message = Message;
    type Timer = ();
    type Durable = Seq<char>;
    type Volatile = BTreeMap<usize, CallId>; // The client requests that wait, by index.

    fn on_call(&self, node: &mut Node<Self>, id: CallId, Append(record): Append) {
        if node.id != PRIMARY {
            return node.refuse(id);
        }
        node.volatile.insert(node.durable.len(), id);
        node.durable.push(record);
        self.on_timer(node, ());
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Message) {
        match message {
            Message::Copy { index, record } => on_copy(node, from, index, record),
            Message::Has { count } => {
                let later = node.volatile.split_off(&count);
                for (index, id) in std::mem::replace(&mut node.volatile, later) {
                    node.reply(id, index);
                }
            }
        }
    }

    fn on_timer(&self, node: &mut Node<Self>, (): ()) {
        if !node.volatile.is_empty() {
            for (index, &record) in node.durable.clone().iter().enumerate() {
                node.send(BACKUP, Message::Copy { index, record });
            }
            node.set_timer(());
        }
    }
}

/// The backup takes only the next record, and says how many it has.
fn on_copy(node: &mut Node<Backup>, from: NodeId, index: usize, record: char) {
    if index == node.durable.len() {
        node.durable.push(record);
    }
    let count = node.durable.len();
    node.send(from, Message::Has { count });
}

const KEPT: &str = "an acknowledged record is on both disks";

fn model(bounds: &BoundsOf<Backup>) -> ModelOf<Backup> {
    bounds.model_of(Backup).always(KEPT, |state| {
        for operation in state.ghost.operations() {
            let (Append(record), Some(&index)) = (operation.call, operation.reply) else {
                continue;
            };
            for (node, log) in state.durable_states() {
                let has_it = log.get(index) == Some(record);
                require!(has_it, "{node} lacks {record} at index {index}.")?;
            }
        }
        Ok(())
    })
}

fn main() -> ExitCode {
    let mut suite = Suite::named("backup", "a log on a primary and a backup");
    let mut table = suite.table(model);
    let one = || nodes(2).client([Append('a')]);

    table.holds("two-clients", one().client([Append('b')]));
    table.holds("crashes", one().crashes(2));

    table
        .bug("no-retries", "a lost copy is not sent again")
        .changes("on_timer")
        .on_timer(|_, _| Handling::Ignore)
        .breaks(RETURNS, one());
    table
        .bug("fills-gaps", "the backup takes a copy that comes too early")
        .changes("on_copy")
        .on_message(|node, _, message| {
            if let Message::Copy { index, .. } = message {
                *index = node.state.durable.len().min(*index);
            }
        })
        .breaks(KEPT, one().client([Append('b')]));
    table.main()
}
