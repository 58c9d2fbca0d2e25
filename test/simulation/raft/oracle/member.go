package main

import (
	"math"

	"go.etcd.io/etcd/raft"
	pb "go.etcd.io/etcd/raft/raftpb"
)

type setting struct {
	ElectionTicks  int    `json:"electionTicks"`
	HeartbeatTicks int    `json:"heartbeatTicks"`
	PreVote        bool   `json:"preVote"`
	CheckQuorum    bool   `json:"checkQuorum"`
	InflightMax    int    `json:"inflightMax"`
	MessageMax     uint64 `json:"messageBytesMax"`
	CommittedMax   uint64 `json:"committedBytesMax"`
	UncommittedMax uint64 `json:"uncommittedBytesMax"`
}

// An etcd Raft node with its storage and a driver that follows the library's documentation.
type member struct {
	node    *raft.RawNode
	inner   inner
	storage *storage
	config  raft.Config
	rounds  rounds
	// The output since the previous response.
	messages  []pb.Message
	reads     []raft.ReadState
	committed []pb.Entry
}

// Without a snapshot, the member starts empty.
func newMember(id uint64, s setting, bootstrap *wireSnapshot) *member {
	if bootstrap == nil {
		bootstrap = &wireSnapshot{}
	}
	m := &member{storage: newStorage(bootstrap.toLibrary()), rounds: rounds{}}
	m.config = raft.Config{
		ID:                        id,
		ElectionTick:              s.ElectionTicks,
		HeartbeatTick:             s.HeartbeatTicks,
		PreVote:                   s.PreVote,
		CheckQuorum:               s.CheckQuorum,
		MaxInflightMsgs:           s.InflightMax,
		MaxSizePerMsg:             s.MessageMax,
		MaxCommittedSizePerReady:  s.CommittedMax,
		MaxUncommittedEntriesSize: s.UncommittedMax,
		Storage:                   m.storage,
		Logger:                    quiet{},
	}
	m.restart()
	return m
}

// Discards everything that was not stored.
func (m *member) restart() {
	m.storage.recover()
	config := m.config
	config.Applied = m.storage.applied
	node, err := raft.NewRawNode(&config)
	must(err)
	m.node, m.inner = node, innerOf(node)
}

// Stores, sends and applies until nothing is left to do.
func (m *member) drain() {
	for m.node.HasReady() {
		ready := m.node.Ready()
		if at := ready.Snapshot.Metadata; at.Index > 0 {
			must(m.storage.ApplySnapshot(ready.Snapshot))
			m.storage.conf, m.storage.applied = at.ConfState, at.Index
		}
		must(m.storage.Append(ready.Entries))
		if !raft.IsEmptyHardState(ready.HardState) {
			must(m.storage.SetHardState(ready.HardState))
		}
		m.messages = append(m.messages, m.rounds.merge(ready.Messages)...)
		m.reads = append(m.reads, ready.ReadStates...)
		for _, entry := range ready.CommittedEntries {
			m.apply(entry)
		}
		m.advance(ready)
		m.leaveJoint()
	}
}

// Suppresses etcd 3.4's automatic exit from a joint configuration, which can happen twice or during a transfer.
func (m *member) advance(ready raft.Ready) {
	pending := m.inner.pendingConfIndex
	before := *pending
	*pending = math.MaxUint64
	m.node.Advance(ready)
	*pending = before
}

// Leaves a joint configuration with an ordinary proposal, as later etcd versions do.
func (m *member) leaveJoint() {
	status := m.node.Status()
	isDue := m.storage.conf.AutoLeave && *m.inner.pendingConfIndex <= status.Applied
	if status.RaftState == raft.StateLeader && isDue {
		m.proposeChange(pb.ConfChangeV2{})
	}
}

func (m *member) apply(entry pb.Entry) {
	m.committed = append(m.committed, entry)
	if entry.Type != pb.EntryNormal {
		m.storage.conf = *m.node.ApplyConfChange(changeIn(entry))
		m.stepDownIfRemoved()
	}
	m.storage.applied = entry.Index
}

// etcd 3.4 expects the application to stop a removed leader.
func (m *member) stepDownIfRemoved() {
	status := m.node.Status()
	_, incoming := status.Config.Voters[0][status.ID]
	_, outgoing := status.Config.Voters[1][status.ID]
	if status.RaftState == raft.StateLeader && !incoming && !outgoing {
		becomeFollower(m.inner.machine, status.Term, raft.None)
	}
}

// Drops the log up to `index`, which a snapshot covers.
func (m *member) compact(index uint64) {
	_, err := m.storage.Snapshot()
	must(err)
	must(m.storage.Compact(index))
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
