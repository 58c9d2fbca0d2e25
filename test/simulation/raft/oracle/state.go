package main

import (
	"sort"

	"go.etcd.io/etcd/raft"
	"go.etcd.io/etcd/raft/tracker"
)

// A member's state after an event, and its output since the previous event.
type state struct {
	Panic   string `json:"panic,omitempty"`
	Refused bool   `json:"refused,omitempty"`

	Term       uint64         `json:"term"`
	Vote       uint64         `json:"vote"`
	Commit     uint64         `json:"commit"`
	Leader     uint64         `json:"leader"`
	Role       string         `json:"role"`
	Applied    uint64         `json:"applied"`
	Transferee uint64         `json:"transferee"`
	Terms      [][2]uint64    `json:"terms"`
	LastIndex  uint64         `json:"lastIndex"`
	Conf       wireConf       `json:"conf"`
	Progress   []wireProgress `json:"progress"`

	Messages  []wireMessage `json:"messages"`
	Reads     []wireRead    `json:"reads"`
	Committed []wireEntry   `json:"committed"`
}

type wireProgress struct {
	ID      uint64 `json:"id"`
	Match   uint64 `json:"match"`
	Next    uint64 `json:"next"`
	State   string `json:"state"`
	Active  bool   `json:"recentlyActive"`
	Learner bool   `json:"learner"`
}

var roles = map[raft.StateType]string{
	raft.StateFollower:     "follower",
	raft.StatePreCandidate: "pre-candidate",
	raft.StateCandidate:    "candidate",
	raft.StateLeader:       "leader",
}

var progressStates = map[tracker.StateType]string{
	tracker.StateProbe:     "probe",
	tracker.StateReplicate: "replicate",
	tracker.StateSnapshot:  "snapshot",
}

func (m *member) state() state {
	status := m.node.Status()
	terms, last := m.terms()
	s := state{
		Term:       status.Term,
		Vote:       status.Vote,
		Commit:     status.Commit,
		Leader:     status.Lead,
		Role:       roles[status.RaftState],
		Applied:    status.Applied,
		Transferee: status.LeadTransferee,
		Terms:      terms,
		LastIndex:  last,
		Conf:       fromConf(m.storage.conf),
		Progress:   progressOf(status.Progress),
		Messages:   []wireMessage{},
		Reads:      []wireRead{},
		Committed:  fromEntries(m.committed),
	}
	for _, message := range m.messages {
		s.Messages = append(s.Messages, fromMessage(message))
	}
	for _, read := range m.reads {
		s.Reads = append(s.Reads, wireRead{Context: string(read.RequestCtx), Index: read.Index})
	}
	m.messages, m.reads, m.committed = nil, nil, nil
	return s
}

// Returns the first index of each term in the stored log, starting at its snapshot, and the last index.
func (m *member) terms() ([][2]uint64, uint64) {
	first, err := m.storage.FirstIndex()
	must(err)
	last := m.lastIndex()
	var runs [][2]uint64
	for index := first - 1; index <= last; index++ {
		term, err := m.storage.Term(index)
		must(err)
		if len(runs) == 0 || runs[len(runs)-1][1] != term {
			runs = append(runs, [2]uint64{index, term})
		}
	}
	return runs, last
}

func (m *member) lastIndex() uint64 {
	last, err := m.storage.LastIndex()
	must(err)
	return last
}

func progressOf(members map[uint64]tracker.Progress) []wireProgress {
	list := []wireProgress{}
	for id, p := range members {
		list = append(list, wireProgress{id, p.Match, p.Next, progressStates[p.State], p.RecentActive, p.IsLearner})
	}
	sort.Slice(list, func(i, j int) bool { return list[i].ID < list[j].ID })
	return list
}
