// This file is all that `conform` needs: a tap on the transport and one on the state machine.
// They pass everything on unchanged, and write a line for each message and each applied command.

package main

import (
	"encoding/json"
	"io"
	"os"
	"sync"

	"github.com/hashicorp/raft"
)

type line = map[string]any

// A messageLog is the file in which one node writes its lines.
type messageLog struct {
	node raft.ServerID
	file *os.File
	lock sync.Mutex
	seq  uint64 // The number of the last line, by which `conform` notices a lost one.
}

// write hands the line to the kernel at once, so `kill -9` loses none. The lock keeps the lines in
// the order of their numbers.
func (l *messageLog) write(fields line) {
	l.lock.Lock()
	defer l.lock.Unlock()
	l.seq++
	fields["node"], fields["seq"] = l.node, l.seq
	check(json.NewEncoder(l.file).Encode(fields))
}

func (l *messageLog) writeMessage(from, to raft.ServerID, fields line) {
	fields["from"], fields["to"] = from, to
	l.write(fields)
}

// requestLine gives a request the names of the Raft paper.
func requestLine(request any) line {
	switch r := request.(type) {
	case *raft.RequestVoteRequest:
		return line{"type": "RequestVote", "term": r.Term,
			"lastLogIndex": r.LastLogIndex, "lastLogTerm": r.LastLogTerm}
	case *raft.AppendEntriesRequest:
		entries := []line{}
		for _, entry := range r.Entries {
			entries = append(entries, line{"term": entry.Term, "command": command(entry)})
		}
		return line{"type": "AppendEntries", "term": r.Term,
			"prevLogIndex": r.PrevLogEntry, "prevLogTerm": r.PrevLogTerm,
			"entries": entries, "leaderCommit": r.LeaderCommitIndex}
	case *raft.InstallSnapshotRequest:
		return line{"type": "InstallSnapshot", "term": r.Term,
			"lastIncludedIndex": r.LastLogIndex, "lastIncludedTerm": r.LastLogTerm}
	}
	panic("this program transfers no leadership, so it has no other request")
}

// resultLine also needs the request, since the library's responses do not say what they confirm.
func resultLine(request, response any) line {
	switch r := response.(type) {
	case *raft.RequestVoteResponse:
		return line{"type": "RequestVoteResult", "term": r.Term, "voteGranted": r.Granted}
	case *raft.AppendEntriesResponse:
		if !r.Success {
			return line{"type": "AppendEntriesResult", "term": r.Term, "success": false}
		}
		sent := request.(*raft.AppendEntriesRequest)
		return line{"type": "AppendEntriesResult", "term": sent.Term, "success": true,
			"matchIndex": sent.PrevLogEntry + uint64(len(sent.Entries))}
	case *raft.InstallSnapshotResponse:
		if !r.Success {
			return line{"type": "InstallSnapshotResult", "term": r.Term, "matchIndex": 0}
		}
		sent := request.(*raft.InstallSnapshotRequest)
		return line{"type": "InstallSnapshotResult", "term": sent.Term,
			"matchIndex": sent.LastLogIndex}
	}
	panic("this program transfers no leadership, so it has no other response")
}

// command is nil for the entries that the state machine never sees: no-ops and configurations.
func command(entry *raft.Log) any {
	if entry.Type != raft.LogCommand {
		return nil
	}
	return string(entry.Data)
}

type tappedMachine struct {
	raft.FSM
	log *messageLog
}

func (m tappedMachine) Apply(entry *raft.Log) any {
	m.log.write(line{"type": "Apply", "index": entry.Index, "command": command(entry)})
	return m.FSM.Apply(entry)
}

type tappedTransport struct {
	raft.Transport
	log   *messageLog
	inbox chan raft.RPC
}

func tapTransport(inner raft.Transport, log *messageLog) raft.Transport {
	t := tappedTransport{inner, log, make(chan raft.RPC)}
	go func() {
		for rpc := range inner.Consumer() {
			t.inbox <- t.receive(rpc)
		}
	}()
	return t
}

// call logs a request before it is sent, and its result before the library sees it.
func (t tappedTransport) call(to raft.ServerID, request, response any, send func() error) error {
	t.log.writeMessage(t.log.node, to, requestLine(request))
	err := send()
	if err == nil {
		t.log.writeMessage(to, t.log.node, resultLine(request, response))
	}
	return err
}

// receive logs a request before the library sees it, and its result before that is sent.
func (t tappedTransport) receive(rpc raft.RPC) raft.RPC {
	from := raft.ServerID(rpc.Command.(raft.WithRPCHeader).GetRPCHeader().ID)
	t.log.writeMessage(from, t.log.node, requestLine(rpc.Command))
	results := make(chan raft.RPCResponse, 1)
	go func() {
		result := <-results
		if result.Error == nil {
			t.log.writeMessage(t.log.node, from, resultLine(rpc.Command, result.Response))
		}
		rpc.RespChan <- result
	}()
	return raft.RPC{Command: rpc.Command, Reader: rpc.Reader, RespChan: results}
}

func (t tappedTransport) Consumer() <-chan raft.RPC { return t.inbox }

// SetHeartbeatHandler taps the heartbeats, which bypass the library's main thread.
func (t tappedTransport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.Transport.SetHeartbeatHandler(func(rpc raft.RPC) { handle(t.receive(rpc)) })
}

func (t tappedTransport) RequestVote(to raft.ServerID, address raft.ServerAddress,
	request *raft.RequestVoteRequest, response *raft.RequestVoteResponse) error {
	return t.call(to, request, response, func() error {
		return t.Transport.RequestVote(to, address, request, response)
	})
}

func (t tappedTransport) AppendEntries(to raft.ServerID, address raft.ServerAddress,
	request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse) error {
	return t.call(to, request, response, func() error {
		return t.Transport.AppendEntries(to, address, request, response)
	})
}

func (t tappedTransport) InstallSnapshot(to raft.ServerID, address raft.ServerAddress,
	request *raft.InstallSnapshotRequest, response *raft.InstallSnapshotResponse,
	data io.Reader) error {
	return t.call(to, request, response, func() error {
		return t.Transport.InstallSnapshot(to, address, request, response, data)
	})
}

// AppendEntriesPipeline declines, since a pipeline would bypass this tap. The library then sends
// all entries through AppendEntries.
func (t tappedTransport) AppendEntriesPipeline(
	raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}
