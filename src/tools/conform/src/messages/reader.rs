//! Collects the lines of a run, and gets past those that a crash has damaged.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry as Slot;

use quorate_machine::{NodeId, NodeSet};
use quorate_prover::hashed;
use serde::de::IgnoredAny;
use serde_json::Value as Json;

use super::format::{Content, Entry, Header, Line, Name, Number};
use super::run::{
    Body, Command, Disk, Event, Gap, Message, Node, Place, Position, Run, Source, Term, Voters,
    slot,
};
use crate::lines::{Log, LogError, without_position};

/// The most characters of a command that a report prints.
const COMMAND_CHARS_MAX: usize = 40;
/// The most places in a damaged line at which the beginning of an intact one is sought.
const RECOVERY_ATTEMPTS_MAX: usize = 200;
/// The capacity of a [`NodeSet`].
const NODES_MAX: usize = 64;

/// Reads the files of a cluster, one after another.
#[derive(Default)]
pub(super) struct Reader {
    run: Run,
    /// The lines that were skipped.
    pub(super) damaged: Vec<Place>,
    /// A damaged line that no intact one has followed yet.
    unexplained: Option<Place>,
    /// The nodes that have lines in the current file, and the number of its intact lines.
    writers: NodeSet,
    intact: u64,
}

impl Reader {
    /// Reads on in the file with this index. Returns the run that a `NewRun` line ends, or `None`
    /// at the end of the file.
    pub(super) fn read(&mut self, file: usize, log: &mut Log<'_>) -> Result<Option<Run>, LogError> {
        while log.advance()? {
            let place = Place {
                file,
                line: log.number(),
            };
            let Some(line) = self.parse(log, place)? else {
                continue;
            };
            self.intact += 1;
            if let Content::NewRun { note } = line.content {
                self.unexplained = None;
                self.writers = NodeSet::EMPTY;
                let next = Run {
                    note,
                    ..Run::default()
                };
                return Ok(Some(std::mem::replace(&mut self.run, next)));
            }
            self.add(line, place).map_err(|words| log.mistake(&words))?;
        }
        let damaged = self.damaged.iter().rev();
        let damaged = damaged.take_while(|place| place.file == file).count();
        // One damaged line may be all that a process wrote before it was killed.
        if std::mem::take(&mut self.intact) == 0 && damaged > 1 {
            return Err(LogError(format!(
                "no line of {} is JSON. Write one object in each line",
                log.name()
            )));
        }
        // A crash explains a damaged last line, but not several.
        if let Some(place) = self.unexplained.take()
            && self.damaged.last() != Some(&place)
        {
            self.note_gap(self.writers, Gap::Damaged(place));
        }
        self.writers = NodeSet::EMPTY;
        Ok(None)
    }

    /// The last run.
    pub(super) fn finish(&mut self) -> Run {
        std::mem::take(&mut self.run)
    }

    /// Parses the current line. Of one that is no JSON, it returns what a restarted process has
    /// appended, if anything.
    fn parse(&mut self, log: &Log<'_>, place: Place) -> Result<Option<Line>, LogError> {
        let bytes = log.line();
        let error = match serde_json::from_slice(bytes) {
            Ok(line) => return Ok(Some(line)),
            Err(error) => error,
        };
        if bytes.starts_with(b"{") && serde_json::from_slice::<IgnoredAny>(bytes).is_ok() {
            return Err(log.mistake(&without_position(&error)));
        }
        self.damaged.push(place);
        self.unexplained.get_or_insert(place);
        let openings = (1..bytes.len()).rev().filter(|at| bytes[*at] == b'{');
        let mut suffixes = openings.take(RECOVERY_ATTEMPTS_MAX).map(|at| &bytes[at..]);
        Ok(suffixes.find_map(|suffix| serde_json::from_slice(suffix).ok()))
    }

    fn note_gap(&mut self, nodes: NodeSet, gap: Gap) {
        for node in nodes {
            self.run.nodes[slot(node)].gap.get_or_insert(gap);
        }
    }

    fn member(&mut self, name: Name) -> Result<NodeId, String> {
        let id = self.id(name)?;
        self.run.members.insert(id);
        Ok(id)
    }

    fn id(&mut self, Name(name): Name) -> Result<NodeId, String> {
        let nodes = &mut self.run.nodes;
        let known = nodes.iter().position(|node| node.name == name);
        let index = known.unwrap_or(nodes.len());
        if index == NODES_MAX {
            return Err(format!(
                "{name} is node number {}, but a run has at most {NODES_MAX}. Give each node one \
                 name in `node`, `from` and `to`",
                NODES_MAX + 1
            ));
        }
        nodes.extend(known.is_none().then(|| Node {
            name,
            ..Node::default()
        }));
        Ok(NodeId(index as u64))
    }

    fn ids(&mut self, names: Vec<Name>) -> Result<NodeSet, String> {
        names.into_iter().map(|name| self.member(name)).collect()
    }

    fn add(&mut self, line: Line, place: Place) -> Result<(), String> {
        let name = line.node.ok_or("missing field `node`, the line's writer")?;
        let node = self.member(name)?;
        self.writers.insert(node);
        let is_start = matches!(line.content, Content::Start { .. });
        // A line is written before its action. So one that a crash has torn hides nothing.
        if let Some(damaged) = self.unexplained.take()
            && !(is_start && self.damaged.last() == Some(&damaged))
        {
            self.note_gap(self.writers, Gap::Damaged(damaged));
        }
        let writer = &mut self.run.nodes[slot(node)];
        let seq = line.seq.map(|Number(seq)| seq);
        writer.lacks_seq |= seq.is_none();
        let before = std::mem::replace(&mut writer.seq, seq);
        if !is_start && before.zip(seq).is_some_and(|(last, seq)| last + 1 != seq) {
            writer.gap.get_or_insert(Gap::Skipped(place));
        }
        let event = self.event(line.content, Source { node, place })?;
        let events = &mut self.run.nodes[slot(node)].events;
        events.extend(event.map(|event| (place, event)));
        Ok(())
    }

    /// The event of a line, unless it is a message of a node to itself.
    fn event(&mut self, content: Content, writer: Source) -> Result<Option<Event>, String> {
        let mut commit = 0;
        let mut named = Vec::new();
        let (header, body) = match content {
            Content::RequestVote {
                header,
                last_log_index,
                last_log_term,
            } => (
                header,
                Body::Request(position(last_log_index, last_log_term)),
            ),
            Content::RequestVoteResult {
                header,
                vote_granted: true,
            } => (header, Body::Vote),
            Content::AppendEntries {
                header,
                prev_log_index,
                prev_log_term,
                entries,
                leader_commit,
            } => {
                commit = leader_commit.0;
                named = numbered(prev_log_index, prev_log_term, entries.unwrap_or_default())?;
                (header, Body::Entries(named.last().map_or(0, |last| last.0)))
            }
            Content::InstallSnapshot {
                header,
                last_included_index: index,
                last_included_term: term,
            } => {
                commit = index.0;
                named = numbered(Some(index), Some(term), Vec::new())?;
                (header, Body::Snapshot(index.0))
            }
            Content::AppendEntriesResult {
                header,
                success: true,
                match_index,
            } => {
                let index = match_index.ok_or(
                    "missing field `matchIndex`: give the request's prevLogIndex plus the number \
                     of its entries, or 0 for a heartbeat that names no entry",
                )?;
                (header, Body::Acknowledgement(index.0))
            }
            Content::InstallSnapshotResult {
                header,
                match_index,
            } => (header, Body::Acknowledgement(match_index.0)),
            Content::RequestVoteResult { header, .. }
            | Content::AppendEntriesResult { header, .. }
            | Content::Other { header } => (header, Body::Other),
            Content::Apply { .. }
            | Content::Start { .. }
            | Content::Voters { .. }
            | Content::NewRun { .. } => return self.local_event(content),
        };
        let message = self.message(header, commit, body)?;
        let event = match (message.from == writer.node, message.to == writer.node) {
            (true, false) => Event::Sent(message),
            (false, true) => Event::Received(message),
            (true, true) => return Ok(None),
            (false, false) => return Err(self.stranger(&message, writer.node)),
        };
        self.note_entries(&message, named, writer);
        Ok(Some(event))
    }

    fn stranger(&self, message: &Message, writer: NodeId) -> String {
        let [from, to, writer] = [message.from, message.to, writer].map(|id| self.run.node(id));
        format!(
            "node {} logs a message from {} to {}. Give each node one name in `node`, `from` and \
             `to`",
            writer.name, from.name, to.name
        )
    }

    fn message(&mut self, header: Header, commit: u64, body: Body) -> Result<Message, String> {
        Ok(Message {
            term: Term::new(header.term.0),
            from: self.member(header.from)?,
            to: self.member(header.to)?,
            commit: commit.max(header.commit_index.map_or(0, |index| index.0)),
            body,
        })
    }

    /// The event of a line that is no message.
    #[expect(clippy::wildcard_enum_match_arm, reason = "`event` has the others")]
    fn local_event(&mut self, content: Content) -> Result<Option<Event>, String> {
        Ok(Some(match content {
            Content::Apply { index, .. } if index.0 == 0 => {
                return Err("indexes begin at 1: add 1 to each index of your library".to_owned());
            }
            Content::Apply { index, command } => Event::Apply {
                index: index.0,
                command: self.command(&command),
            },
            Content::Start {
                current_term,
                voted_for,
                last_log_index,
                last_log_term,
            } => {
                if last_log_index.is_some() != last_log_term.is_some()
                    || voted_for.is_some() && current_term.is_none()
                {
                    let pairs = "`lastLogIndex` with `lastLogTerm`, and `votedFor` with \
                                 `currentTerm`";
                    return Err(format!("give {pairs}"));
                }
                let vote = voted_for.map(|name| name.map(|name| self.id(name)).transpose());
                let last = last_log_index.zip(last_log_term);
                Event::Start(Disk {
                    term: current_term.map(|term| Term::new(term.0)),
                    vote: vote.transpose()?,
                    last: last.map(|(index, term)| position(index, term)),
                })
            }
            Content::Voters { voters, old_voters } => Event::Voters(Voters {
                new: self.ids(voters)?,
                old: self.ids(old_voters.unwrap_or_default())?,
            }),
            _ => return Ok(None),
        }))
    }

    fn command(&mut self, json: &Json) -> Command {
        let command = match json {
            Json::Null => Command::NULL,
            Json::Bool(_)
            | Json::Number(_)
            | Json::String(_)
            | Json::Array(_)
            | Json::Object(_) => Command(hashed(json)),
        };
        self.run.texts.entry(command).or_insert_with(|| {
            let text = json.to_string();
            match text.char_indices().nth(COMMAND_CHARS_MAX) {
                Some((end, _)) => format!("{}...", &text[..end]),
                None => text,
            }
        });
        command
    }

    /// Records the entries that a leader's message names, and their commands.
    fn note_entries(&mut self, message: &Message, named: Vec<(u64, Entry)>, writer: Source) {
        let source = Source {
            node: message.from,
            place: writer.place,
        };
        let is_sent = message.from == writer.node;
        for (index, entry) in named {
            let Some(term) = entry.term.filter(|_| index > 0) else {
                continue;
            };
            let term = Term::new(term.0);
            let entries = self.run.entries.entry(message.term).or_default();
            keep_best(entries, (index, term), source, |known| {
                is_sent && known.place.file != source.place.file
            });
            if let Some(command) = entry.command {
                let key = (index, term, self.command(&command));
                let commands = &mut self.run.commands;
                keep_best(commands, key, (message.term, source), |(earlier, known)| {
                    let is_own = is_sent && known.place.file != source.place.file;
                    message.term < *earlier || message.term == *earlier && is_own
                });
            }
        }
    }
}

fn position(index: Number, term: Number) -> Position {
    Position::new(index.0, term.0)
}

/// The entries that a message names, each with its index. The first is the one before `entries`.
fn numbered(
    previous_index: Option<Number>,
    previous_term: Option<Number>,
    entries: Vec<Entry>,
) -> Result<Vec<(u64, Entry)>, String> {
    match previous_index {
        Some(Number(first)) => {
            let previous = Entry {
                term: previous_term,
                command: None,
            };
            Ok((first..)
                .zip([previous].into_iter().chain(entries))
                .collect())
        }
        None if entries.is_empty() && previous_term.is_none() => Ok(Vec::new()),
        None => Err("missing field `prevLogIndex`".to_owned()),
    }
}

/// Inserts a value, unless the key has one for which `is_worse` is false. A report should cite the
/// sender's own line, whichever file is read first.
fn keep_best<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: V, is_worse: impl Fn(&V) -> bool) {
    match map.entry(key) {
        Slot::Occupied(mut known) if is_worse(known.get()) => _ = known.insert(value),
        Slot::Occupied(_) => {}
        Slot::Vacant(vacant) => _ = vacant.insert(value),
    }
}
