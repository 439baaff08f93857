// This program drives etcd's unmodified raft library through random runs, and logs them for
// `conform`. It plays the network, the disks, the clocks and the clients. With -messages it logs
// each message, as messages.go says. Otherwise it logs each step with the node's state, as
// mapping.go says.
//
// With Debian's packages golang-go and golang-etcd-server-dev, run this in the program's folder:
//
//	GO111MODULE=off GOPATH=/usr/share/gocode go run . -messages -runs 100 | conform raft -
//
// Standard error counts the runs with visible harm: two nodes have applied different entries at
// one index, or the library has panicked. A test of outcomes would notice only these runs.
package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand"
	"os"
	"strconv"

	"go.etcd.io/etcd/raft"
	pb "go.etcd.io/etcd/raft/raftpb"
)

var (
	nodeCount     = flag.Int("nodes", 3, "the number of nodes")
	runCount      = flag.Int("runs", 1, "the number of runs")
	stepCount     = flag.Int("steps", 1000, "the number of random events in each run")
	firstSeed     = flag.Int("seed", 1, "the seed of the first run; each further run adds 1")
	withSnapshots = flag.Bool("snapshots", false, "compact the Raft logs, and send snapshots")
	withMembers   = flag.Bool("members", false, "turn voters into learners, and back")
	logsMessages  = flag.Bool("messages", false, "log messages, and not steps with their state")
	mistake       = flag.String("mistake", "", "a bug of the application: vote-not-stored")

	// Each crash logs a whole Raft log. So for a long Raft log, raise this weight and not only the
	// number of steps: there are then fewer crashes for each entry.
	proposalWeight = flag.Int("proposals", 7, "the weight of proposals; that of crashes is 1")
)

// These weights say how often each event happens. That of deliveries is in `deliveryWeight`.
const (
	campaignWeight   = 2
	crashWeight      = 1
	tickWeight       = 6
	compactionWeight = 3
)

// Beyond these limits, the cluster gets time to catch up. Otherwise frequent proposals would flood
// the network, and few of them would ever be committed.
const (
	inFlightPerNodeMax = 50
	uncommittedMax     = 50
)

// A disk holds what survives a crash.
type disk struct {
	*raft.MemoryStorage
	firstMembers pb.ConfState
}

// InitialState gives the library the first voters, so that the Raft log can begin empty. Later
// changes are in the snapshot, or in entries that the node applies again.
func (d *disk) InitialState() (pb.HardState, pb.ConfState, error) {
	hardState, _, err := d.MemoryStorage.InitialState()
	return hardState, d.members(), err
}

func (d *disk) members() pb.ConfState {
	if snapshot := must(d.Snapshot()); !raft.IsEmptySnap(snapshot) {
		return snapshot.Metadata.ConfState
	}
	return d.firstMembers
}

// first returns the lowest index whose term is known: 0, or that of the latest compaction.
func (d *disk) first() uint64 { return must(d.FirstIndex()) - 1 }

func (d *disk) last() uint64 { return must(d.LastIndex()) }

func (d *disk) term(index uint64) uint64 { return must(d.Term(index)) }

type node struct {
	*raft.RawNode
	id      uint64
	disk    *disk
	members pb.ConfState // As of the last entry that the node has applied.
	seq     uint64       // The number of its last line of messages.
}

// A cluster is the state of one run.
type cluster struct {
	seed     int
	rng      *rand.Rand
	out      *json.Encoder
	nodes    []*node // The node with id 1 comes first.
	inFlight []pb.Message

	firstApplied map[uint64]pb.Entry // For each index, the first entry that any node applied.
	isHarmed     bool
	longestLog   uint64
}

func main() {
	log.SetFlags(0)
	flag.Parse()
	if *mistake != "" && *mistake != "vote-not-stored" {
		log.Fatalf("unknown mistake %q", *mistake)
	}
	if *nodeCount < 1 || *proposalWeight < 0 {
		log.Fatal("-nodes must be positive, and -proposals must not be negative")
	}
	if *withMembers && (!*logsMessages || *nodeCount < 2) {
		log.Fatal("-members needs -messages, and at least 2 nodes")
	}
	stdout := bufio.NewWriter(os.Stdout)
	harmedCount, longestLog := 0, uint64(0)
	for seed := *firstSeed; seed < *firstSeed+*runCount; seed++ {
		c := cluster{
			seed:         seed,
			rng:          rand.New(rand.NewSource(int64(seed))),
			out:          json.NewEncoder(stdout),
			firstApplied: map[uint64]pb.Entry{},
		}
		c.run()
		if c.isHarmed {
			harmedCount++
		}
		if c.longestLog > longestLog {
			longestLog = c.longestLog
		}
	}
	check(stdout.Flush())
	log.Printf("%d of %d runs show harm", harmedCount, *runCount)
	log.Printf("the longest Raft log has %d entries, of which some may be compacted", longestLog)
}

func (c *cluster) run() {
	// The library panics when it notices that Raft's guarantees are broken.
	defer func() {
		if reason := recover(); reason != nil {
			log.Printf("seed %d panics: %v", c.seed, reason)
			c.isHarmed = true
		}
	}()
	var ids []uint64
	for id := 1; id <= *nodeCount; id++ {
		ids = append(ids, uint64(id))
	}
	if note := fmt.Sprint("seed ", c.seed); *logsMessages {
		check(c.out.Encode(line{"type": "NewRun", "note": note}))
	} else {
		check(c.out.Encode(line{"nodes": ids, "note": note}))
	}
	for _, id := range ids {
		n := &node{id: id, disk: &disk{raft.NewMemoryStorage(), pb.ConfState{Voters: ids}}}
		c.nodes = append(c.nodes, n)
		c.start(n, step{Note: "start"})
	}
	for event := 1; event <= *stepCount; event++ {
		c.takeRandomStep(strconv.Itoa(event))
	}
}

// takeRandomStep lets one event happen. If that is a proposal, it proposes the given command.
func (c *cluster) takeRandomStep(command string) {
	// The events share a range of numbers, and each has a part as long as its weight.
	campaignsEnd := campaignWeight
	crashesEnd := campaignsEnd + crashWeight
	proposalsEnd := crashesEnd + *proposalWeight
	compactionsEnd := proposalsEnd
	if *withSnapshots {
		compactionsEnd += compactionWeight
	}
	ticksEnd := compactionsEnd + tickWeight
	deliveriesEnd := ticksEnd + c.deliveryWeight()

	n := c.nodes[c.rng.Intn(len(c.nodes))]
	lowest := 0
	if c.isOverloaded() {
		lowest = proposalsEnd
	}
	switch draw := lowest + c.rng.Intn(deliveriesEnd-lowest); {
	case draw < campaignsEnd:
		check(n.Campaign())
		c.finish(n, step{Note: "election timeout"})
	case draw < crashesEnd:
		c.crash(n)
	case draw < proposalsEnd && *withMembers && c.rng.Intn(5) == 0:
		c.proposeChange(n)
	case draw < proposalsEnd:
		// A node that knows no leader drops the proposal, and the client does not try again.
		_ = n.Propose([]byte(command))
		c.finish(n, step{Note: "proposal " + command})
	case draw < compactionsEnd:
		c.compact(n)
	case draw < ticksEnd || len(c.inFlight) == 0:
		n.Tick()
		c.finish(n, step{Note: "tick"})
	default:
		c.deliver()
	}
}

// proposeChange asks to make a node a voter or a learner. Node 1 always votes, at times alone.
func (c *cluster) proposeChange(n *node) {
	kinds := []pb.ConfChangeType{pb.ConfChangeAddNode, pb.ConfChangeAddLearnerNode}
	id := uint64(2 + c.rng.Intn(len(c.nodes)-1))
	_ = n.ProposeConfChange(pb.ConfChange{Type: kinds[c.rng.Intn(2)], NodeID: id})
	c.finish(n, step{Note: "proposal to change the members"})
}

func (c *cluster) setMembers(n *node, members pb.ConfState) {
	n.members = members
	if *withMembers {
		c.write(n, votersLine(members))
	}
}

// write logs a line of messages.go, if -messages is set and there is a line.
func (c *cluster) write(n *node, l line) {
	if *logsMessages && l != nil {
		n.seq++
		l["node"], l["seq"] = n.id, n.seq
		check(c.out.Encode(l))
	}
}

// deliveryWeight grows with the cluster, as the number of messages does. With three nodes and the
// default flags, all weights add up to 100.
func (c *cluster) deliveryWeight() int {
	return 100*len(c.nodes)/3 - 16
}

func (c *cluster) isOverloaded() bool {
	for _, n := range c.nodes {
		status := n.BasicStatus()
		if status.RaftState == raft.StateLeader && n.disk.last() > status.Commit+uncommittedMax {
			return true
		}
	}
	return len(c.inFlight) > inFlightPerNodeMax*len(c.nodes)
}

// start creates the library's node from what is on its disk. The state machine begins at the
// latest snapshot, and applies the committed entries after it again.
func (c *cluster) start(n *node, s step) {
	c.write(n, startLine(n.disk))
	c.setMembers(n, n.disk.members())
	n.RawNode = must(raft.NewRawNode(&raft.Config{
		ID:      n.id,
		Storage: n.disk,
		Applied: must(n.disk.Snapshot()).Metadata.Index,
		// The library's own election timeouts are random, and would not repeat with the seed.
		// So they never expire, and the driver calls Campaign instead.
		ElectionTick:  1 << 20,
		HeartbeatTick: 1,
		// The seed chooses the settings. A limit of 0 bytes means one entry in each message.
		PreVote:                  c.seed%2 == 0,
		MaxSizePerMsg:            uint64(c.seed % 3 * 40),
		MaxCommittedSizePerReady: 1 << 20,
		MaxInflightMsgs:          8,
		Logger:                   &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
	}))
	c.finish(n, s)
}

func (c *cluster) crash(n *node) {
	if *mistake == "vote-not-stored" {
		hardState, _, err := n.disk.InitialState()
		check(err)
		hardState.Vote = raft.None
		check(n.disk.SetHardState(hardState))
	}
	c.start(n, step{Note: "restart", Restart: true})
}

// compact takes a snapshot of all that the node has applied. Like etcd's server, it may keep some
// of the entries that the snapshot covers, for followers that are only a little behind.
func (c *cluster) compact(n *node) {
	s := step{Note: "compaction"}
	if done := n.BasicStatus().Applied; done > must(n.disk.Snapshot()).Metadata.Index {
		must(n.disk.CreateSnapshot(done, &n.members, nil))
		index := done
		if keptCount := uint64(c.rng.Intn(3)); n.disk.first()+keptCount < done {
			index -= keptCount
		}
		s.recordCompaction(n.disk, index)
		check(n.disk.Compact(index))
	}
	c.finish(n, s)
}

// deliver picks any message in flight, so messages overtake each other. One in 20 stays in flight
// as a duplicate, and one in 10 is lost.
func (c *cluster) deliver() {
	position := c.rng.Intn(len(c.inFlight))
	message := copyOf(c.inFlight[position])
	if isDuplicated := c.rng.Intn(20) == 0; !isDuplicated {
		c.inFlight = append(c.inFlight[:position], c.inFlight[position+1:]...)
	}
	outcome := raft.SnapshotFailure
	if isLost := c.rng.Intn(10) == 0; !isLost {
		outcome = raft.SnapshotFinish
		receiver := c.nodes[message.To-1]
		s := step{Note: fmt.Sprint(message.Type, " from ", message.From), Hears: facts(message)}
		c.write(receiver, messageLine(message))
		// The only error here is that a forwarded proposal is dropped.
		_ = receiver.Step(message)
		c.finish(receiver, s)
	}
	// A leader sends no entries to a follower until it learns what became of the snapshot.
	if message.Type == pb.MsgSnap {
		sender := c.nodes[message.From-1]
		sender.ReportSnapshot(message.To, outcome)
		c.finish(sender, step{Note: fmt.Sprint("report on the snapshot for ", message.To)})
	}
}

// finish does all the work that the library asks for after an input, and then logs the whole step.
func (c *cluster) finish(n *node, s step) {
	for n.HasReady() {
		ready := n.Ready()
		if !raft.IsEmptySnap(ready.Snapshot) {
			s.recordInstall(n.disk, ready.Snapshot.Metadata)
			check(n.disk.ApplySnapshot(ready.Snapshot))
			c.setMembers(n, ready.Snapshot.Metadata.ConfState)
		}
		if len(ready.Entries) > 0 {
			s.recordAppend(n.disk, ready.Entries)
			check(n.disk.Append(ready.Entries))
		}
		if !raft.IsEmptyHardState(ready.HardState) {
			check(n.disk.SetHardState(ready.HardState))
		}
		for _, message := range ready.Messages {
			s.Says = append(s.Says, facts(message)...)
			c.write(n, messageLine(message))
			c.inFlight = append(c.inFlight, copyOf(message))
		}
		for _, entry := range ready.CommittedEntries {
			s.Says = append(s.Says, applied(entry))
			c.write(n, applyLine(entry))
			c.watchForHarm(entry)
			if entry.Type == pb.EntryConfChange {
				var change pb.ConfChange
				check(change.Unmarshal(entry.Data))
				c.setMembers(n, *n.ApplyConfChange(change))
			}
		}
		n.Advance(ready)
	}
	if !*logsMessages {
		s.Node = n.id
		s.recordState(n.BasicStatus(), n.disk)
		check(c.out.Encode(s))
	}
	if n.disk.last() > c.longestLog {
		c.longestLog = n.disk.last()
	}
}

// watchForHarm compares an entry that a node applies with the first that was applied at its index.
func (c *cluster) watchForHarm(entry pb.Entry) {
	first, isKnown := c.firstApplied[entry.Index]
	if !isKnown {
		c.firstApplied[entry.Index] = entry
	} else if first.Term != entry.Term || string(first.Data) != string(entry.Data) {
		c.isHarmed = true
	}
}

// copyOf copies a message as a real network would. The library changes entries in place.
func copyOf(message pb.Message) pb.Message {
	message.Entries = append([]pb.Entry{}, message.Entries...)
	return message
}

// check ends the program at an error, which is then a fault of this driver or of its output.
func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
