package main

import (
	pb "go.etcd.io/etcd/raft/raftpb"
)

// JSON encodings of the types in src/cluster/raft/types.ts. Bytes are encoded as text.

type wireEntry struct {
	Term   uint64      `json:"term"`
	Index  uint64      `json:"index"`
	Type   string      `json:"type"`
	Data   string      `json:"data,omitempty"`
	Change *wireChange `json:"change,omitempty"`
}

type wireChange struct {
	Transition string     `json:"transition"`
	Steps      []wireStep `json:"steps"`
	Context    string     `json:"context,omitempty"`
}

type wireStep struct {
	Type string `json:"type"`
	ID   uint64 `json:"id"`
}

type wireConf struct {
	Voters       []uint64 `json:"voters"`
	Outgoing     []uint64 `json:"outgoing"`
	Learners     []uint64 `json:"learners"`
	LearnersNext []uint64 `json:"learnersNext"`
	AutoLeave    bool     `json:"autoLeave"`
}

type wireSnapshot struct {
	Index uint64   `json:"index"`
	Term  uint64   `json:"term"`
	Conf  wireConf `json:"conf"`
}

type wireRead struct {
	Context string `json:"context"`
	Index   uint64 `json:"index"`
}

var transitions = map[string]pb.ConfChangeTransition{
	"auto":           pb.ConfChangeTransitionAuto,
	"joint-implicit": pb.ConfChangeTransitionJointImplicit,
	"joint-explicit": pb.ConfChangeTransitionJointExplicit,
}

var stepTypes = map[string]pb.ConfChangeType{
	"add-voter":   pb.ConfChangeAddNode,
	"add-learner": pb.ConfChangeAddLearnerNode,
	"remove":      pb.ConfChangeRemoveNode,
}

func (c wireChange) toLibrary() pb.ConfChangeV2 {
	change := pb.ConfChangeV2{Transition: transitions[c.Transition]}
	if c.Context != "" {
		change.Context = []byte(c.Context)
	}
	for _, s := range c.Steps {
		change.Changes = append(change.Changes, pb.ConfChangeSingle{Type: stepTypes[s.Type], NodeID: s.ID})
	}
	return change
}

// etcd encodes a single-step change in its older format.
func changeIn(entry pb.Entry) pb.ConfChangeV2 {
	if entry.Type == pb.EntryConfChange {
		var change pb.ConfChange
		must(change.Unmarshal(entry.Data))
		return change.AsV2()
	}
	var change pb.ConfChangeV2
	must(change.Unmarshal(entry.Data))
	return change
}

func fromChange(change pb.ConfChangeV2) *wireChange {
	wire := wireChange{Transition: nameOf(transitions, change.Transition), Context: string(change.Context), Steps: []wireStep{}}
	for _, c := range change.Changes {
		wire.Steps = append(wire.Steps, wireStep{nameOf(stepTypes, c.Type), c.NodeID})
	}
	return &wire
}

func fromEntry(entry pb.Entry) wireEntry {
	if entry.Type == pb.EntryNormal {
		return wireEntry{Term: entry.Term, Index: entry.Index, Type: "normal", Data: string(entry.Data)}
	}
	return wireEntry{Term: entry.Term, Index: entry.Index, Type: "conf-change", Change: fromChange(changeIn(entry))}
}

func fromEntries(list []pb.Entry) []wireEntry {
	entries := []wireEntry{}
	for _, e := range list {
		entries = append(entries, fromEntry(e))
	}
	return entries
}

func (c wireConf) toLibrary() pb.ConfState {
	return pb.ConfState{
		Voters:         c.Voters,
		VotersOutgoing: c.Outgoing,
		Learners:       c.Learners,
		LearnersNext:   c.LearnersNext,
		AutoLeave:      c.AutoLeave,
	}
}

func fromConf(conf pb.ConfState) wireConf {
	return wireConf{list(conf.Voters), list(conf.VotersOutgoing), list(conf.Learners), list(conf.LearnersNext), conf.AutoLeave}
}

func (s wireSnapshot) toLibrary() pb.Snapshot {
	return pb.Snapshot{Metadata: pb.SnapshotMetadata{Index: s.Index, Term: s.Term, ConfState: s.Conf.toLibrary()}}
}

func fromSnapshot(s pb.Snapshot) *wireSnapshot {
	return &wireSnapshot{s.Metadata.Index, s.Metadata.Term, fromConf(s.Metadata.ConfState)}
}

// A nil slice would be encoded as null.
func list(ids []uint64) []uint64 {
	if ids == nil {
		return []uint64{}
	}
	return ids
}

func nameOf[T comparable](names map[string]T, value T) string {
	for name, v := range names {
		if v == value {
			return name
		}
	}
	panic("a value without a name")
}
