// This file keeps the Raft log, the term and the vote across restarts. A production program would
// use raft-boltdb instead.

package main

import (
	"encoding/json"
	"math/rand"
	"os"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// A disk is the library's store in memory, with a journal from which a restart rebuilds it.
type disk struct {
	*raft.InmemStore
	journal *os.File
	lock    sync.Mutex // The journal must have the changes in the order in which they took effect.
}

// A change is one line of the journal. It has entries, a range to delete, or a key and its value.
type change struct {
	Entries []*raft.Log `json:",omitempty"`
	Deleted *[2]uint64  `json:",omitempty"`
	Key     []byte      `json:",omitempty"`
	Bytes   []byte      `json:",omitempty"`
	Number  *uint64     `json:",omitempty"`
}

func openDisk(path string) *disk {
	d := &disk{InmemStore: raft.NewInmemStore(), journal: openToAppend(path)}
	for reader := json.NewDecoder(d.journal); reader.More(); {
		var c change
		check(reader.Decode(&c))
		check(d.apply(c))
	}
	return d
}

func (d *disk) apply(c change) error {
	switch {
	case c.Deleted != nil:
		return d.InmemStore.DeleteRange(c.Deleted[0], c.Deleted[1])
	case c.Number != nil:
		return d.InmemStore.SetUint64(c.Key, *c.Number)
	case c.Key != nil:
		return d.InmemStore.Set(c.Key, c.Bytes)
	}
	return d.InmemStore.StoreLogs(c.Entries)
}

func (d *disk) write(c change) error {
	// Only processes are killed here, so no fsync is needed. The pause stands in for its duration.
	time.Sleep(time.Duration(rand.Intn(4000)) * time.Microsecond)
	d.lock.Lock()
	defer d.lock.Unlock()
	check(json.NewEncoder(d.journal).Encode(c))
	return d.apply(c)
}

func (d *disk) StoreLog(entry *raft.Log) error { return d.StoreLogs([]*raft.Log{entry}) }

func (d *disk) StoreLogs(entries []*raft.Log) error { return d.write(change{Entries: entries}) }

func (d *disk) DeleteRange(first, last uint64) error {
	return d.write(change{Deleted: &[2]uint64{first, last}})
}

func (d *disk) Set(key, value []byte) error { return d.write(change{Key: key, Bytes: value}) }

func (d *disk) SetUint64(key []byte, value uint64) error {
	return d.write(change{Key: key, Number: &value})
}

// startLine tells `conform` what a starting process finds on disk. All but the type is optional.
func (d *disk) startLine(snapshots raft.SnapshotStore, members raft.Configuration) line {
	term := must(d.GetUint64([]byte("CurrentTerm")))
	var votedFor any
	if must(d.GetUint64([]byte("LastVoteTerm"))) == term {
		address, _ := d.Get([]byte("LastVoteCand")) // An error means that there is none.
		for _, member := range members.Servers {
			if string(member.Address) == string(address) {
				votedFor = member.ID
			}
		}
	}
	var last raft.Log
	if index := must(d.LastIndex()); index > 0 {
		check(d.GetLog(index, &last))
	}
	if newest := must(snapshots.List()); len(newest) > 0 && newest[0].Index > last.Index {
		last = raft.Log{Index: newest[0].Index, Term: newest[0].Term}
	}
	return line{"type": "Start", "currentTerm": term, "votedFor": votedFor,
		"lastLogIndex": last.Index, "lastLogTerm": last.Term}
}
