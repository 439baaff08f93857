// This file says what etcd's messages and state mean in the terms of raft.spec.

package main

import (
	"go.etcd.io/etcd/raft"
	pb "go.etcd.io/etcd/raft/raftpb"
)

// A row is a fact with its arguments, or one row of a relation.
type row = []any

// A step is one line of the log: all that one node has done with one input.
type step struct {
	Node    uint64         `json:"node"`
	Note    string         `json:"note"`
	Restart bool           `json:"restart,omitempty"`
	Hears   []row          `json:"hears,omitempty"`
	State   map[string]any `json:"state"`
	Says    []row          `json:"says,omitempty"`

	// The entries that the step has added to the Raft log, and those that it has removed.
	added, removed []row
}

// facts returns what a message claims. Rejections, pre-votes and forwarded proposals claim nothing
// on which safety depends.
func facts(m pb.Message) []row {
	switch {
	case m.Type == pb.MsgVote:
		return []row{{"asks", m.From, m.Term, m.Index, m.LogTerm}}
	case m.Type == pb.MsgVoteResp && !m.Reject:
		return []row{{"vote", m.From, m.Term, m.To}}
	case m.Type == pb.MsgApp:
		rows := []row{{"entry", m.Term, m.Index, m.LogTerm}, {"decided", m.Term, m.Commit}}
		for _, entry := range m.Entries {
			rows = append(rows, row{"entry", m.Term, entry.Index, entry.Term}, holds(entry))
		}
		return rows
	// A response with index 0 only tells a deposed leader about the new term.
	case m.Type == pb.MsgAppResp && !m.Reject && m.Index > 0:
		return []row{{"stored", m.From, m.Term, m.Index}}
	case m.Type == pb.MsgHeartbeat:
		return []row{{"decided", m.Term, m.Commit}}
	case m.Type == pb.MsgSnap:
		index, term := m.Snapshot.Metadata.Index, m.Snapshot.Metadata.Term
		return []row{{"entry", m.Term, index, term}, {"decided", m.Term, index}, {"reached", index}}
	}
	return nil
}

func holds(entry pb.Entry) row {
	return row{"holds", entry.Index, entry.Term, string(entry.Data)}
}

func applied(entry pb.Entry) row {
	return row{"applied", entry.Index, string(entry.Data)}
}

// recordState records the node's state at the end of the step.
func (s *step) recordState(status raft.BasicStatus, disk *disk) {
	s.State = map[string]any{
		"term":      status.Term,
		"voted":     nil,
		"candidate": status.RaftState == raft.StateCandidate,
		"leader":    status.RaftState == raft.StateLeader,
		"last":      disk.last(),
		"last_term": disk.term(disk.last()),
		"commit":    status.Commit,
		"done":      status.Applied,
		"end":       0,
	}
	if status.Vote != raft.None {
		s.State["voted"] = status.Vote
	}
	if status.RaftState == raft.StateLeader {
		s.State["end"] = disk.last()
	}
	if s.Restart {
		s.State["log"] = logRows(disk, disk.first(), disk.last())
	} else if len(s.added)+len(s.removed) > 0 {
		// A nil slice would be written as null, and not as an empty list.
		s.State["log"] = map[string][]row{
			"add":    append([]row{}, s.added...),
			"remove": append([]row{}, s.removed...),
		}
	}
}

// The driver calls the next three functions just before it changes the disk.

// recordAppend records that the entries replace all from the index of the first one on.
func (s *step) recordAppend(disk *disk, entries []pb.Entry) {
	s.removed = append(s.removed, logRows(disk, entries[0].Index, disk.last())...)
	for _, entry := range entries {
		s.added = append(s.added, row{entry.Index, entry.Term})
		s.Says = append(s.Says, holds(entry))
	}
}

// recordCompaction records that the entries before the index are dropped.
func (s *step) recordCompaction(disk *disk, index uint64) {
	s.removed = append(s.removed, logRows(disk, disk.first(), index-1)...)
}

// recordInstall records that a snapshot replaces the whole Raft log.
func (s *step) recordInstall(disk *disk, snapshot pb.SnapshotMetadata) {
	s.removed = append(s.removed, logRows(disk, disk.first(), disk.last())...)
	s.added = append(s.added, row{snapshot.Index, snapshot.Term})
}

// logRows returns the rows of the relation `log` from one index up to and including another.
func logRows(disk *disk, from, to uint64) (rows []row) {
	for index := from; index <= to; index++ {
		rows = append(rows, row{index, disk.term(index)})
	}
	return rows
}
