// This file gives etcd's messages the names of the Raft paper, for the flag -messages.

package main

import (
	"go.etcd.io/etcd/raft"
	pb "go.etcd.io/etcd/raft/raftpb"
)

type line = map[string]any

// messageLine returns nil for pre-votes and forwarded proposals, which are not logged.
func messageLine(m pb.Message) line {
	var l line
	switch m.Type {
	case pb.MsgVote:
		l = line{"type": "RequestVote", "lastLogIndex": m.Index, "lastLogTerm": m.LogTerm}
	case pb.MsgVoteResp:
		l = line{"type": "RequestVoteResult", "voteGranted": !m.Reject}
	case pb.MsgApp:
		entries := []line{}
		for _, entry := range m.Entries {
			entries = append(entries, line{"term": entry.Term, "command": command(entry)})
		}
		l = line{"type": "AppendEntries", "prevLogIndex": m.Index, "prevLogTerm": m.LogTerm,
			"entries": entries, "leaderCommit": m.Commit}
	case pb.MsgHeartbeat:
		l = line{"type": "AppendEntries", "leaderCommit": m.Commit}
	case pb.MsgSnap:
		l = line{"type": "InstallSnapshot", "lastIncludedIndex": m.Snapshot.Metadata.Index,
			"lastIncludedTerm": m.Snapshot.Metadata.Term}
	case pb.MsgAppResp, pb.MsgHeartbeatResp:
		// These also answer snapshots. The index of a heartbeat's response is 0.
		l = line{"type": "AppendEntriesResult", "success": !m.Reject}
		if !m.Reject {
			l["matchIndex"] = m.Index
		}
	default:
		return nil
	}
	l["from"], l["to"], l["term"] = m.From, m.To, m.Term
	return l
}

// command is nil for a new leader's empty entry and for a change of the members.
func command(entry pb.Entry) any {
	if entry.Type != pb.EntryNormal || len(entry.Data) == 0 {
		return nil
	}
	return string(entry.Data)
}

func applyLine(entry pb.Entry) line {
	if command(entry) == nil {
		return nil
	}
	return line{"type": "Apply", "index": entry.Index, "command": command(entry)}
}

func startLine(disk *disk) line {
	hardState, _, err := disk.InitialState()
	check(err)
	l := line{"type": "Start", "currentTerm": hardState.Term, "votedFor": nil,
		"lastLogIndex": disk.last(), "lastLogTerm": disk.term(disk.last())}
	if hardState.Vote != raft.None {
		l["votedFor"] = hardState.Vote
	}
	return l
}

func votersLine(members pb.ConfState) line {
	return line{"type": "Voters", "voters": members.Voters}
}
