//! Collects the lines of a run.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry as Slot;

use quorate_machine::{NodeId, NodeSet};
use quorate_prover::hashed;

use super::damage::Damage;
use super::format::{Content, Entry, FORMAT, Header, Line, Name, Number};
use super::run::{
    Body, Command, Disk, Event, Gap, Message, Node, Place, Position, Run, Source, Term, Voters,
    slot,
};
use crate::json::Json;
use crate::lines::{Log, LogError};
use crate::pieces::Piece;

/// The most characters of a command that a report prints.
const COMMAND_CHARS_MAX: usize = 40;
/// The capacity of a [`NodeSet`].
const NODES_MAX: usize = 64;

/// Reads the files of a cluster, one after another.
#[derive(Default)]
pub(super) struct Reader {
    run: Run,
    pub(super) damage: Damage,
}

impl Reader {
    /// Reads the file with this index, and passes on each run that a `NewRun` line ends.
    pub(super) fn read(
        &mut self,
        file: usize,
        log: &mut Log<'_>,
        mut on_run: impl FnMut(Run) -> Result<(), String>,
    ) -> Result<(), LogError> {
        let (mut lines, mut has_record, mut is_binary) = (0_u64, false, false);
        while log.advance()? {
            lines += 1;
            let line = log.number();
            let place = Place { file, line };
            for piece in FORMAT.pieces(log.line()) {
                let reason = match piece {
                    Piece::Record(json) => {
                        has_record = true;
                        let added = self.add(json, place, &mut on_run);
                        added.map_err(|words| log.mistake(&words))?;
                        continue;
                    }
                    Piece::Text => {
                        self.damage.text.push(place);
                        continue;
                    }
                    Piece::Fragment(text) if is_unclosed_line(log, text) => {
                        "lacks a closing quote or bracket".to_owned()
                    }
                    Piece::Fragment(_) => {
                        self.damage.on_fragment(place);
                        continue;
                    }
                    Piece::Malformed(at) => format!("is no JSON from column {} on", at + 1),
                    Piece::Wrapped => "has no `node` and `type` in its outermost object".to_owned(),
                    Piece::Binary => {
                        is_binary = true;
                        "is not UTF-8 text".to_owned()
                    }
                };
                self.damage.on_unreadable(place, reason);
            }
        }
        self.damage.on_end_of_file();
        let name = log.name();
        // One line may be all that a process wrote before it was killed.
        match (has_record, is_binary) {
            (false, true) => Err(LogError(format!(
                "{name} is not UTF-8 text. Decompress or convert it."
            ))),
            (false, false) if lines > 1 => Err(LogError(format!(
                "no line of {name} is JSON. Write one object in each line, with `node` and `type`."
            ))),
            _ => Ok(()),
        }
    }

    /// The last run.
    pub(super) fn finish(&mut self) -> Run {
        std::mem::take(&mut self.run)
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

    fn add(
        &mut self,
        json: Json<'_>,
        place: Place,
        on_run: &mut impl FnMut(Run) -> Result<(), String>,
    ) -> Result<(), String> {
        let line = Line::read(json)?;
        self.damage.on_record(&line.content);
        if let Content::NewRun { note } = line.content {
            self.damage.on_new_run();
            let ended = self.finish();
            self.run.note = note;
            return on_run(ended);
        }
        let name = line.node.ok_or("missing field `node`, the line's writer")?;
        let node = self.member(name)?;
        let is_start = matches!(line.content, Content::Start { .. });
        self.note_sequence(node, line.seq.map(|Number(seq)| seq), is_start, place);
        let event = self.event(line.content, Source { node, place })?;
        let events = &mut self.run.nodes[slot(node)].events;
        events.extend(event.map(|event| (place, event)));
        Ok(())
    }

    /// Notes whether lines of the node may be missing before the one at `place`.
    fn note_sequence(&mut self, node: NodeId, seq: Option<u64>, is_start: bool, place: Place) {
        let writer = &mut self.run.nodes[slot(node)];
        writer.lacks_seq |= seq.is_none();
        writer.first_seq = writer.first_seq.or(seq);
        let numbers = std::mem::replace(&mut writer.seq, seq).zip(seq);
        if numbers.is_some_and(|(last, seq)| last + 1 == seq) {
            return;
        }
        let last = writer.events.last().map(|(place, _)| *place);
        if let Some(damaged) = self.damage.since(last, place.file) {
            writer.gap.get_or_insert(Gap::Damaged(damaged));
        }
        let Some((last, seq)) = numbers else { return };
        writer.is_renumbered |= seq <= last;
        if !is_start || last < seq {
            writer.gap.get_or_insert(Gap::Skipped(place));
        }
        // The process has started again, although no line says so.
        if !is_start && seq <= last.min(1) {
            writer.events.push((place, Event::Start(Disk::default())));
        }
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
                let [previous, last] =
                    [named.first(), named.last()].map(|entry| entry.map_or(0, |entry| entry.0));
                if named.iter().skip(1).any(|(_, one)| one.command.is_none()) {
                    self.run.without_command.get_or_insert(writer.place);
                }
                (header, Body::Entries { last, previous })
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
            Content::AppendEntriesResult {
                header,
                match_index: Some(Number(index @ 1..)),
                ..
            } => (header, Body::Rejection(index)),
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
        let is_request = matches!(
            body,
            Body::Request(_) | Body::Entries { .. } | Body::Snapshot(_)
        );
        Ok(Message {
            term: Term::new(header.term.0),
            from: self.member(header.from)?,
            to: if is_request {
                self.member(header.to)?
            } else {
                self.id(header.to)?
            },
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

    /// `text` is the canonical JSON of the command.
    fn command(&mut self, text: &str) -> Command {
        let command = match text {
            "null" => Command::NULL,
            _ => Command(hashed(text)),
        };
        self.run.texts.entry(command).or_insert_with(|| {
            match text.char_indices().nth(COMMAND_CHARS_MAX) {
                Some((end, _)) => format!("{}...", &text[..end]),
                None => text.to_owned(),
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
        for (index, entry) in named.into_iter().filter(|(index, _)| *index > 0) {
            let Some(term) = entry.term else {
                self.run.without_term.get_or_insert(writer.place);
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

/// True if the program has written all of a line that looks like a fragment, and its line break.
fn is_unclosed_line(log: &Log<'_>, fragment: &[u8]) -> bool {
    let is_whole = || {
        let closed = [fragment, b"}"].concat();
        Json::parse(&closed, 0).is_ok_and(|(json, _)| Line::read(json).is_ok())
    };
    let is_last = log.line().as_ptr_range().end == fragment.as_ptr_range().end;
    log.is_terminated() && is_last && (fragment.ends_with(b"}") || is_whole())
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
