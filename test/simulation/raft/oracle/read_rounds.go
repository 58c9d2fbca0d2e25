package main

import (
	pb "go.etcd.io/etcd/raft/raftpb"
)

// The contexts of the reads whose heartbeats have been sent.
type rounds map[string]bool

// etcd sends heartbeats for each read, whereas our core shares unsent ones. Merging is safe because confirming the
// last read confirms all earlier ones.
func (r rounds) merge(messages []pb.Message) []pb.Message {
	var merged []pb.Message
	begun := map[uint64]int{}
	fresh := map[string]bool{}
	for _, message := range messages {
		context := string(message.Context)
		if message.Type == pb.MsgHeartbeat && context != "" && !r[context] {
			fresh[context] = true
			if at, ok := begun[message.To]; ok && string(merged[at].Context) != context {
				merged[at].Context = message.Context
				continue
			} else if !ok {
				begun[message.To] = len(merged)
			}
		}
		merged = append(merged, message)
	}
	for context := range fresh {
		r[context] = true
	}
	return merged
}
