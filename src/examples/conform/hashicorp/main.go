// This program is one node of a replicated sum, on the unmodified hashicorp/raft with its own
// threads, timers, TCP transport and snapshot files. While it leads, it proposes random numbers.
// The logging for `conform` is in tap.go.
//
//	./build.sh node
//	python3 cluster.py ./node logs --seconds 60
//	conform raft logs/n1.log logs/n2.log logs/n3.log
//
// Its arguments are a folder, its own name, and NAME=ADDRESS for each node.
package main

import (
	"encoding/json"
	"fmt"
	"io"
	"log"
	"math/rand"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/raft"
)

func main() {
	if len(os.Args) < 4 {
		log.Fatal("usage: node FOLDER NAME NAME=ADDRESS...")
	}
	rand.Seed(time.Now().UnixNano())
	folder, id := os.Args[1], raft.ServerID(os.Args[2])
	peers := network{folder, id, map[raft.ServerID]raft.ServerAddress{}}
	var members raft.Configuration
	for _, argument := range os.Args[3:] {
		name, address, _ := strings.Cut(argument, "=")
		member := raft.Server{ID: raft.ServerID(name), Address: raft.ServerAddress(address)}
		members.Servers = append(members.Servers, member)
		peers.addresses[member.ID] = member.Address
	}

	config, path := settings(id), filepath.Join(folder, string(id))
	snapshots := must(raft.NewFileSnapshotStore(path, 2, os.Stderr))
	store := openDisk(filepath.Join(path, "journal"))
	tcp := must(raft.NewTCPTransportWithConfig(string(peers.addresses[id]), nil,
		&raft.NetworkTransportConfig{
			ServerAddressProvider: peers, MaxPool: 2, Timeout: time.Second}))
	if !must(raft.HasExistingState(store, store, snapshots)) {
		check(raft.BootstrapCluster(config, store, store, snapshots, tcp, members))
	}

	messages := &messageLog{node: id, file: openToAppend(path + ".log")}
	messages.write(store.startLine(snapshots, members))
	machine, transport := tappedMachine{new(sum), messages}, tapTransport(tcp, messages)
	node := must(raft.NewRaft(config, machine, store, store, snapshots, transport))
	for range time.Tick(40 * time.Millisecond) {
		if node.State() == raft.Leader {
			node.Apply([]byte(fmt.Sprint(rand.Intn(1e6))), time.Millisecond)
		}
	}
}

// settings are the defaults, sped up so that a minute has dozens of elections and snapshots.
func settings(id raft.ServerID) *raft.Config {
	config := raft.DefaultConfig()
	config.LocalID = id
	config.LogLevel = "warn"
	config.HeartbeatTimeout = 200 * time.Millisecond
	config.ElectionTimeout = 200 * time.Millisecond
	config.LeaderLeaseTimeout = 200 * time.Millisecond
	config.SnapshotInterval = 300 * time.Millisecond
	config.SnapshotThreshold = 8
	config.TrailingLogs = 16
	return config
}

// A network lets cluster.py partition a node from the others, with a file NAME.partitioned.
type network struct {
	folder    string
	self      raft.ServerID
	addresses map[raft.ServerID]raft.ServerAddress
}

// ServerAddr is asked before each request. Across a partition, its address cannot be dialled.
// The library also asks for the node's own address, by which it names a candidate in a vote.
func (n network) ServerAddr(peer raft.ServerID) (raft.ServerAddress, error) {
	if peer != n.self && (n.isPartitioned(n.self) || n.isPartitioned(peer)) {
		return "partitioned", nil
	}
	return n.addresses[peer], nil
}

func (n network) isPartitioned(id raft.ServerID) bool {
	_, err := os.Stat(filepath.Join(n.folder, string(id)+".partitioned"))
	return err == nil
}

// A sum is the state machine, and a copy of it is a snapshot.
type sum int

func (s *sum) Apply(entry *raft.Log) any {
	*s += sum(must(strconv.Atoi(string(entry.Data))))
	return nil
}

func (s *sum) Snapshot() (raft.FSMSnapshot, error) { return *s, nil }

func (s *sum) Restore(snapshot io.ReadCloser) error { return json.NewDecoder(snapshot).Decode(s) }

func (s sum) Persist(sink raft.SnapshotSink) error {
	check(json.NewEncoder(sink).Encode(s))
	return sink.Close()
}

func (s sum) Release() {}

func openToAppend(path string) *os.File {
	return must(os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o644))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
