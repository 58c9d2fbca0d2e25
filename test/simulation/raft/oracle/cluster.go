package main

import (
	"fmt"

	"go.etcd.io/etcd/raft"
	pb "go.etcd.io/etcd/raft/raftpb"
)

// An event at one member. Op determines which fields are used.
type input struct {
	Op string `json:"op"`
	ID uint64 `json:"id"`
	// Sets the election timeout in ticks. 0 leaves it unchanged.
	ElectionAfter int `json:"electionAfter"`

	Setting   setting       `json:"setting"`
	Bootstrap *wireSnapshot `json:"bootstrap"`
	// For "deliver": the sender, and the message's zero-based sequence number between the two members.
	From   uint64 `json:"from"`
	Number int    `json:"number"`
	// For a rejected append: the highest index at which the logs can match. etcd 3.4 would try each index.
	Hint *uint64 `json:"hint"`
	// The commit index from our vote message, which etcd 3.4's messages lack.
	Learned *learned    `json:"learned"`
	Data    string      `json:"data"`
	Change  *wireChange `json:"change"`
	Context string      `json:"context"`
	Target  uint64      `json:"target"`
	Arrived bool        `json:"arrived"`
	Index   uint64      `json:"index"`
	Term    uint64      `json:"term"`
}

type link struct{ from, to uint64 }

type cluster struct {
	members map[uint64]*member
	// Every message is retained, so that it can be delivered late, twice or never.
	sent map[link][]pb.Message
}

func newCluster() *cluster {
	return &cluster{members: map[uint64]*member{}, sent: map[link][]pb.Message{}}
}

// Applies an event and returns the member's new state. If the library panics, the result reports it and the member
// must not be used again.
func (c *cluster) apply(event input) (result state) {
	defer func() {
		if reason := recover(); reason != nil {
			result = state{Panic: fmt.Sprint(reason)}
		}
	}()
	if event.Op == "start" {
		c.members[event.ID] = newMember(event.ID, event.Setting, event.Bootstrap)
	}
	m, ok := c.members[event.ID]
	if !ok {
		return state{Panic: fmt.Sprintf("there is no member %d", event.ID)}
	}
	refused := c.dispatch(m, event)
	if event.ElectionAfter > 0 {
		*m.inner.electionAfter = event.ElectionAfter
	}
	for _, message := range m.messages {
		// Read responses are delivered by content, because the two sides may confirm reads in different rounds.
		if message.Type != pb.MsgReadIndexResp {
			between := link{message.From, message.To}
			c.sent[between] = append(c.sent[between], message)
		}
	}
	m.forgetReads()
	result = m.state()
	result.Refused = refused
	return result
}

// Returns true if the event is a proposal that was rejected.
func (c *cluster) dispatch(m *member, event input) bool {
	switch event.Op {
	case "start":
	case "restart":
		m.restart()
	case "drain":
		m.drain()
	case "tick":
		m.node.Tick()
	case "campaign":
		must(m.node.Campaign())
	case "deliver":
		m.deliver(c.sent[link{event.From, event.ID}][event.Number], event)
	case "deliver-read":
		m.deliverReadResponse(event)
	case "propose":
		return m.node.Propose([]byte(event.Data)) != nil
	case "propose-change":
		return m.proposeChange(event.Change.toLibrary())
	case "read-index":
		m.node.ReadIndex([]byte(event.Context))
	case "transfer":
		m.node.TransferLeader(event.Target)
	case "unreachable":
		m.node.ReportUnreachable(event.Target)
	case "snapshot-sent":
		status := raft.SnapshotFailure
		if event.Arrived {
			status = raft.SnapshotFinish
		}
		m.node.ReportSnapshot(event.Target, status)
	case "compact":
		m.compact(event.Index)
	default:
		panic("unknown op " + event.Op)
	}
	return false
}
