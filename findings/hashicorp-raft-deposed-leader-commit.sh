#!/usr/bin/env bash
# hashicorp/raft, as Debian 13's golang-github-hashicorp-raft-dev 1.5.0-1, seen on 2027-01-05.
# Expected, from Figure 2 of the Raft paper: only a leader sends AppendEntries, and a follower
# commits no further than the last entry that the request has confirmed.
# Guess before the run, from message logs that `conform` refused: a retry that is waiting when its
# leader is deposed still goes out, with the old term but the node's newer commit index.
# Seen: just that. The follower commits up to the end of its own log, and so applies "x", which no
# other node has ever stored. It keeps that state after it has caught up with the new leader.
# All five nodes are the library's. The faults are lost messages and restarts, and the timeouts are
# set so that one node campaigns at a time. The run takes about 20 seconds, and needs Go.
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
	"errors"
	"fmt"
	"io"
	"log"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

const names, short, never = "ABCDE", 500 * time.Millisecond, time.Hour

var (
	nodes    = map[rune]*node{}
	links    atomic.Value // "AB" passes all requests from A to B, and "A~B" those without entries.
	lostToC  atomic.Int32 // The requests with entries from A to C that were lost.
	errLost  = errors.New("lost")
	theRetry = make(chan raft.AppendEntriesRequest, 1)
)

// A node is also its own state machine, and a filter in front of its transport.
type node struct {
	raft.Transport
	raft.FSM
	raft    *raft.Raft
	name    string
	store   *raft.InmemStore
	lock    sync.Mutex
	applied string
}

func (n *node) Apply(entry *raft.Log) any {
	n.lock.Lock()
	defer n.lock.Unlock()
	n.applied += fmt.Sprintf(" %s at %d", entry.Data, entry.Index)
	return nil
}

func (n *node) state() string {
	n.lock.Lock()
	defer n.lock.Unlock()
	return n.applied
}

func isOpen(link string) bool { return strings.Contains(links.Load().(string), link) }

func (n *node) RequestVote(to raft.ServerID, address raft.ServerAddress,
	request *raft.RequestVoteRequest, response *raft.RequestVoteResponse) error {
	if !isOpen(n.name+string(to)) && !isOpen(n.name+"~"+string(to)) {
		return errLost
	}
	return n.Transport.RequestVote(to, address, request, response)
}

func (n *node) AppendEntries(to raft.ServerID, address raft.ServerAddress,
	request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse) error {
	link, hasEntries := n.name+string(to), len(request.Entries) > 0
	if !isOpen(link) && (hasEntries || !isOpen(n.name+"~"+string(to))) {
		if link == "AC" && hasEntries {
			lostToC.Add(1)
		}
		return errLost
	}
	if link == "AC" && hasEntries {
		defer func() { theRetry <- *request }()
	}
	return n.Transport.AppendEntries(to, address, request, response)
}

func (n *node) AppendEntriesPipeline(
	raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

func (n *node) config(timeout time.Duration) *raft.Config {
	config := raft.DefaultConfig()
	config.LocalID, config.LogOutput = raft.ServerID(n.name), io.Discard
	config.HeartbeatTimeout, config.ElectionTimeout = timeout, timeout
	return config
}

// restart also makes a node forget its leader, so that it is free to vote.
func restart(group string, timeout time.Duration) {
	for _, name := range group {
		n := nodes[name]
		if n.raft != nil {
			check(n.raft.Shutdown().Error())
		}
		n.applied = ""
		snapshots := raft.NewInmemSnapshotStore()
		started, err := raft.NewRaft(n.config(timeout), n, n.store, n.store, snapshots, n)
		check(err)
		n.raft = started
	}
}

func elect(name rune, open string) *raft.Raft {
	links.Store(open)
	restart(string(name), short)
	await("an election", func() bool { return nodes[name].raft.State() == raft.Leader })
	return nodes[name].raft
}

func awaitIndex(group string, index uint64) {
	for _, name := range group {
		await("an entry", func() bool { return nodes[name].raft.LastIndex() == index })
	}
}

func await(what string, isDone func() bool) {
	for begin := time.Now(); !isDone(); time.Sleep(5 * time.Millisecond) {
		if time.Since(begin) > time.Minute {
			log.Fatal("waited in vain for ", what)
		}
	}
}

func loseAll() {
	links.Store("")
	time.Sleep(200 * time.Millisecond) // Requests that have passed the filter still arrive.
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	var members raft.Configuration
	var transports []*raft.InmemTransport
	for _, name := range names {
		address, transport := raft.NewInmemTransport(raft.ServerAddress(name))
		member := raft.Server{ID: raft.ServerID(name), Address: address}
		members.Servers, transports = append(members.Servers, member), append(transports, transport)
		nodes[name] = &node{Transport: transport, name: string(name), store: raft.NewInmemStore()}
	}
	for position, name := range names {
		for _, other := range transports {
			transports[position].Connect(other.LocalAddr(), other)
		}
		n, snapshots := nodes[name], raft.NewInmemSnapshotStore()
		check(raft.BootstrapCluster(n.config(never), n.store, n.store, snapshots, n, members))
	}
	restart(names, never)

	// C leads, and all store its no-op at index 2. Only B gets "p" at 3, and nobody gets "x" at 4.
	c := elect('C', "CA CB CD CE")
	awaitIndex(names, 2)
	links.Store("CB C~D C~E")
	c.Apply([]byte("p"), 0)
	awaitIndex("B", 3)
	links.Store("C~D C~E")
	c.Apply([]byte("x"), 0)
	awaitIndex("C", 4)
	loseAll()
	restart("CDE", never)

	// D and E elect A, whose no-op at index 3 reaches nobody. After eleven lost requests to C, the
	// library waits five seconds before the next.
	a := elect('A', "A~D A~E")
	fmt.Println("A leads term", a.Stats()["term"])
	await("the losses", func() bool { return lostToC.Load() == 11 })
	patient := a.ReloadableConfig()
	patient.HeartbeatTimeout, patient.ElectionTimeout = never, never
	check(a.ReloadConfig(patient))
	loseAll()
	restart("DE", never)

	// Meanwhile they elect B, which commits "p", its no-op at 4, and "y" at 5. A learns of that.
	b := elect('B', "BA BD BE")
	fmt.Println("B leads term", b.Stats()["term"])
	check(b.Apply([]byte("y"), 0).Error())
	await("A to apply", func() bool { return strings.Contains(nodes['A'].state(), "y") })
	if lostToC.Load() != 11 {
		log.Fatal("this machine was too slow for the five seconds: run the script again")
	}
	links.Store("BA BD BE AC")
	await("the retry", func() bool { return len(theRetry) > 0 })
	retry := <-theRetry
	fmt.Printf("A, a %v in term %s, sends term %d, entries up to %d, and commit index %d\n",
		a.State(), a.Stats()["term"], retry.Term, retry.Entries[len(retry.Entries)-1].Index,
		retry.LeaderCommitIndex)

	links.Store("BA BC BD BE")
	for _, name := range names {
		await("all to apply", func() bool { return strings.Contains(nodes[name].state(), "y") })
		fmt.Printf("%c has applied%s\n", name, nodes[name].state())
	}
}
GO
GO111MODULE=off GOPATH=$folder/usr/share/gocode go run main.go | tee seen
diff seen - <<'SEEN'
A leads term 3
B leads term 4
A, a Follower in term 4, sends term 3, entries up to 3, and commit index 5
A has applied p at 3 y at 5
B has applied p at 3 y at 5
C has applied p at 3 x at 4 y at 5
D has applied p at 3 y at 5
E has applied p at 3 y at 5
SEEN
