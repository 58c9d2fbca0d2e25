package main

import (
	"go.etcd.io/etcd/raft"
	pb "go.etcd.io/etcd/raft/raftpb"
)

// Extends etcd's memory storage to create snapshots on demand.
type storage struct {
	*raft.MemoryStorage
	// The applied state.
	conf    pb.ConfState
	applied uint64
}

func newStorage(snapshot pb.Snapshot) *storage {
	s := &storage{MemoryStorage: raft.NewMemoryStorage()}
	if snapshot.Metadata.Index > 0 {
		must(s.ApplySnapshot(snapshot))
	}
	s.recover()
	return s
}

// Resets the applied state to the latest snapshot, as after a restart.
func (s *storage) recover() {
	snapshot, err := s.MemoryStorage.Snapshot()
	must(err)
	s.conf, s.applied = snapshot.Metadata.ConfState, snapshot.Metadata.Index
}

func (s *storage) Snapshot() (pb.Snapshot, error) {
	snapshot, err := s.MemoryStorage.Snapshot()
	if err != nil || s.applied <= snapshot.Metadata.Index {
		return snapshot, err
	}
	conf := s.conf
	return s.CreateSnapshot(s.applied, &conf, nil)
}
