package main

import (
	"go.etcd.io/etcd/raft"
	pb "go.etcd.io/etcd/raft/raftpb"
)

// Delivers a message, emulating the behavior that etcd 3.4 lacks. See ../differential/known-differences.ts.
func (m *member) deliver(message pb.Message, event input) {
	status := m.node.BasicStatus()
	isLeader := status.RaftState == raft.StateLeader
	switch message.Type {
	case pb.MsgProp:
		if !isLeader || m.rejectsAny(message.Entries) {
			return
		}
	case pb.MsgReadIndex:
		// etcd would forward the read to its leader, whereas our core drops it.
		if !isLeader {
			return
		}
	case pb.MsgTransferLeader:
		if !isLeader && message.Term <= status.Term {
			return
		}
		// etcd reads the transfer target from the sender field.
		message.From = event.Target
	case pb.MsgAppResp:
		if event.Hint != nil {
			message.RejectHint = *event.Hint
		}
	}
	if event.Learned != nil {
		m.learn(*event.Learned)
	}
	// The library mutates the entries that it receives.
	message.Entries = append([]pb.Entry(nil), message.Entries...)
	m.step(message)
}

func (m *member) deliverReadResponse(event input) {
	m.step(pb.Message{
		Type:    pb.MsgReadIndexResp,
		From:    event.From,
		To:      event.ID,
		Term:    event.Term,
		Index:   event.Index,
		Entries: []pb.Entry{{Data: []byte(event.Context)}},
	})
}

// Dropped proposals and messages from unknown peers are expected.
func (m *member) step(message pb.Message) {
	if err := m.node.Step(message); err != nil && err != raft.ErrProposalDropped && err != raft.ErrStepPeerNotFound {
		panic(err)
	}
}

type learned struct {
	Commit uint64 `json:"commit"`
	Term   uint64 `json:"commitTerm"`
	// True if a membership change was committed, which ends the member's campaign.
	IsOver bool `json:"isOver"`
}

func (m *member) learn(hint learned) {
	if !maybeCommit(m.inner.log, hint.Commit, hint.Term) {
		panic("the commit index from a vote is not in the log")
	}
	if hint.IsOver {
		becomeFollower(m.inner.machine, m.node.BasicStatus().Term, raft.None)
	}
}

// etcd 3.4 would keep a former leader's pending reads and start them when it is elected again.
func (m *member) forgetReads() {
	if m.node.BasicStatus().RaftState != raft.StateLeader {
		*m.inner.earlyReads = nil
	}
}

// Returns true if the change is rejected. etcd's leader would replace a premature change with an empty entry.
func (m *member) proposeChange(change pb.ConfChangeV2) bool {
	return m.rejects(change) || m.node.ProposeConfChange(change) != nil
}

func (m *member) rejectsAny(entries []pb.Entry) bool {
	for _, entry := range entries {
		if entry.Type != pb.EntryNormal && m.rejects(changeIn(entry)) {
			return true
		}
	}
	return false
}

func (m *member) rejects(change pb.ConfChangeV2) bool {
	status := m.node.Status()
	isJoint := len(status.Config.Voters[1]) > 0
	isPending := *m.inner.pendingConfIndex > status.Applied
	return status.RaftState == raft.StateLeader && (isPending || isJoint != (len(change.Changes) == 0))
}
