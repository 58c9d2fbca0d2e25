package main

import (
	pb "go.etcd.io/etcd/raft/raftpb"
)

// The union of all message fields. See src/cluster/raft/types.ts for the fields of each type.
type wireMessage struct {
	Type string `json:"type"`
	From uint64 `json:"from"`
	To   uint64 `json:"to"`
	Term uint64 `json:"term"`

	PrevIndex uint64        `json:"prevIndex,omitempty"`
	PrevTerm  uint64        `json:"prevTerm,omitempty"`
	LastIndex uint64        `json:"lastIndex,omitempty"`
	LastTerm  uint64        `json:"lastTerm,omitempty"`
	Entries   []wireEntry   `json:"entries,omitempty"`
	Commit    uint64        `json:"commit,omitempty"`
	Index     uint64        `json:"index,omitempty"`
	Reject    *wireReject   `json:"reject,omitempty"`
	Transfer  bool          `json:"transfer,omitempty"`
	Granted   bool          `json:"granted,omitempty"`
	Context   string        `json:"context,omitempty"`
	Snapshot  *wireSnapshot `json:"snapshot,omitempty"`
	Target    uint64        `json:"target,omitempty"`
}

type wireReject struct {
	HintIndex uint64 `json:"hintIndex"`
	HintTerm  uint64 `json:"hintTerm"`
}

var messageTypes = map[string]pb.MessageType{
	"append":              pb.MsgApp,
	"append-response":     pb.MsgAppResp,
	"vote":                pb.MsgVote,
	"vote-response":       pb.MsgVoteResp,
	"pre-vote":            pb.MsgPreVote,
	"pre-vote-response":   pb.MsgPreVoteResp,
	"heartbeat":           pb.MsgHeartbeat,
	"heartbeat-response":  pb.MsgHeartbeatResp,
	"snapshot":            pb.MsgSnap,
	"propose":             pb.MsgProp,
	"read-index":          pb.MsgReadIndex,
	"read-index-response": pb.MsgReadIndexResp,
	"transfer-leader":     pb.MsgTransferLeader,
	"timeout-now":         pb.MsgTimeoutNow,
}

// The context that etcd sets on vote requests during a leadership transfer.
const transferMark = "CampaignTransfer"

func fromMessage(m pb.Message) wireMessage {
	w := wireMessage{Type: nameOf(messageTypes, m.Type), From: m.From, To: m.To, Term: m.Term, Commit: m.Commit}
	switch m.Type {
	case pb.MsgApp:
		w.PrevIndex, w.PrevTerm, w.Entries = m.Index, m.LogTerm, fromEntries(m.Entries)
	case pb.MsgAppResp:
		w.Index = m.Index
		if m.Reject {
			w.Reject = &wireReject{HintIndex: m.RejectHint}
		}
	case pb.MsgVote, pb.MsgPreVote:
		w.LastIndex, w.LastTerm, w.Transfer = m.Index, m.LogTerm, string(m.Context) == transferMark
	case pb.MsgVoteResp, pb.MsgPreVoteResp:
		w.Granted = !m.Reject
	case pb.MsgHeartbeat, pb.MsgHeartbeatResp:
		w.Context = string(m.Context)
	case pb.MsgSnap:
		w.Snapshot = fromSnapshot(m.Snapshot)
	case pb.MsgProp:
		w.Entries = fromEntries(m.Entries)
	case pb.MsgReadIndex, pb.MsgReadIndexResp:
		w.Index, w.Context = m.Index, string(m.Entries[0].Data)
	}
	return w
}
