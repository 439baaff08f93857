#!/usr/bin/env bash
# hashicorp/raft, as Debian 13's golang-github-hashicorp-raft-dev 1.5.0-1, seen on 2027-01-05.
# Expected, from Figure 2 of the Raft paper: a node's term only increases, and the node rejects
# requests of earlier terms.
# Guess before the run, from message logs that `conform` refused: the transport's thread handles a
# heartbeat beside the main thread, and nothing keeps the term from rising between its comparison
# and its write.
# Seen: just that. The term falls from 3 to 2, also on disk. The leader of term 2 then replaces an
# entry that the node has acknowledged in term 3, which that term's leader may have committed.
# Node C is the library's. The script plays the leaders A and B, and delays one write. It needs Go.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
# The dependencies come from this system's own release of Debian, so that its Go compiles them.
apt-get download -qq golang-golang-x-sys-dev golang-github-{armon-go-metrics,fatih-color}-dev \
    golang-github-hashicorp-{go-hclog,go-immutable-radix,go-msgpack,golang-lru}-dev \
    golang-github-mattn-go-{colorable,isatty}-dev 2>log || { cat log >&2; exit 1; }
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror trixie main" >sources
mkdir -p lists/partial
apt=(apt-get -qq -o Dir::Etc::SourceList="$folder/sources" -o Dir::Etc::SourceParts=-
    -o Dir::State::Lists="$folder/lists" -o Dir::Cache="$folder" -o APT::Sandbox::User="$(id -un)")
"${apt[@]}" -o Acquire::Languages=none update
"${apt[@]}" download golang-github-hashicorp-raft-dev=1.5.0-1
for package in *.deb; do dpkg-deb -x "$package" .; done
cat >main.go <<'GO'
package main

import (
	"fmt"
	"io"
	"log"
	"time"

	"github.com/hashicorp/raft"
)

// A slowStore delays the write of term 2, as a thread that has to wait for a lock would.
type slowStore struct {
	*raft.InmemStore
	isWaiting, mayWrite chan struct{}
}

func (s slowStore) SetUint64(key []byte, value uint64) error {
	if string(key) == "CurrentTerm" && value == 2 {
		close(s.isWaiting)
		<-s.mayWrite
	}
	return s.InmemStore.SetUint64(key, value)
}

// A transport has the two ways into a node that the library's TCP transport has.
type transport struct {
	raft.Transport
	inbox           chan raft.RPC
	handleHeartbeat func(raft.RPC)
}

func (t *transport) Consumer() <-chan raft.RPC { return t.inbox }

func (t *transport) SetHeartbeatHandler(handle func(raft.RPC)) { t.handleHeartbeat = handle }

func (t *transport) call(request any) any {
	responses := make(chan raft.RPCResponse, 1)
	t.inbox <- raft.RPC{Command: request, RespChan: responses}
	return (<-responses).Response
}

func from(name string) raft.RPCHeader {
	return raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(name), Addr: []byte(name)}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func run(overlaps bool) {
	config := raft.DefaultConfig()
	config.LocalID, config.LogOutput = "C", io.Discard
	config.HeartbeatTimeout, config.ElectionTimeout = time.Hour, time.Hour
	members := raft.Configuration{Servers: []raft.Server{
		{ID: "A", Address: "A"}, {ID: "B", Address: "B"}, {ID: "C", Address: "C"}}}
	store := slowStore{raft.NewInmemStore(), make(chan struct{}), make(chan struct{})}
	snapshots := raft.NewInmemSnapshotStore()
	_, inner := raft.NewInmemTransport("C")
	network := &transport{Transport: inner, inbox: make(chan raft.RPC)}
	must(0, raft.BootstrapCluster(config, store, store, snapshots, network, members))
	node := must(raft.NewRaft(config, &raft.MockFSM{}, store, store, snapshots, network))

	sendNoOp := func(leader string, term uint64) {
		response := network.call(&raft.AppendEntriesRequest{
			RPCHeader: from(leader), Term: term, PrevLogEntry: 1, PrevLogTerm: 1,
			Entries: []*raft.Log{{Index: 2, Term: term, Type: raft.LogNoop}}})
		var entry raft.Log
		must(0, store.GetLog(2, &entry))
		fmt.Printf("  %s sends an entry of term %d: success %v, and index 2 has term %d\n",
			leader, term, response.(*raft.AppendEntriesResponse).Success, entry.Term)
	}
	answers := make(chan raft.RPCResponse, 1)
	finishHeartbeat := func() {
		close(store.mayWrite)
		<-answers
		fmt.Printf("  A's heartbeat is done: the term is %s, and %d on disk\n",
			node.Stats()["term"], must(store.GetUint64([]byte("CurrentTerm"))))
	}

	// B has elected A in term 2, and C hears of that term first by a heartbeat.
	heartbeat := &raft.AppendEntriesRequest{RPCHeader: from("A"), Term: 2}
	if overlaps {
		go network.handleHeartbeat(raft.RPC{Command: heartbeat, RespChan: answers})
		<-store.isWaiting
	}
	vote := network.call(&raft.RequestVoteRequest{
		RPCHeader: from("B"), Term: 3, LastLogIndex: 1, LastLogTerm: 1})
	fmt.Println("  B asks for a vote in term 3: granted", vote.(*raft.RequestVoteResponse).Granted)
	sendNoOp("B", 3)
	if !overlaps {
		go network.handleHeartbeat(raft.RPC{Command: heartbeat, RespChan: answers})
	}
	finishHeartbeat()
	sendNoOp("A", 2)
}

func main() {
	fmt.Println("the heartbeat arrives after B's requests")
	run(false)
	fmt.Println("the heartbeat arrives before B's requests, and its write comes after them")
	run(true)
}
GO
GO111MODULE=off GOPATH=$folder/usr/share/gocode go run main.go | tee seen
diff seen - <<'SEEN'
the heartbeat arrives after B's requests
  B asks for a vote in term 3: granted true
  B sends an entry of term 3: success true, and index 2 has term 3
  A's heartbeat is done: the term is 3, and 3 on disk
  A sends an entry of term 2: success false, and index 2 has term 3
the heartbeat arrives before B's requests, and its write comes after them
  B asks for a vote in term 3: granted true
  B sends an entry of term 3: success true, and index 2 has term 3
  A's heartbeat is done: the term is 2, and 2 on disk
  A sends an entry of term 2: success true, and index 2 has term 2
SEEN
