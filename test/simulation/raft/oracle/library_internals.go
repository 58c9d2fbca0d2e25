package main

import (
	"fmt"
	"reflect"
	"unsafe"

	"go.etcd.io/etcd/raft"
	pb "go.etcd.io/etcd/raft/raftpb"
)

// Pointers to private state of etcd 3.4. The oracle needs them to set election timeouts, whose random source cannot
// be seeded, and to emulate rules from later versions with the library's own functions.
type inner struct {
	machine          unsafe.Pointer
	log              unsafe.Pointer
	electionAfter    *int
	pendingConfIndex *uint64
	earlyReads       *[]pb.Message
}

func innerOf(node *raft.RawNode) inner {
	machine := reflect.ValueOf(node).Elem().FieldByName("raft")
	address := func(name string) unsafe.Pointer {
		return unsafe.Pointer(machine.Elem().FieldByName(name).UnsafeAddr())
	}
	return inner{
		machine:          machine.UnsafePointer(),
		log:              machine.Elem().FieldByName("raftLog").UnsafePointer(),
		electionAfter:    (*int)(address("randomizedElectionTimeout")),
		pendingConfIndex: (*uint64)(address("pendingConfIndex")),
		earlyReads:       (*[]pb.Message)(address("pendingReadIndexMessages")),
	}
}

//go:linkname becomeFollower go.etcd.io/etcd/raft.(*raft).becomeFollower
func becomeFollower(machine unsafe.Pointer, term, leader uint64)

//go:linkname maybeCommit go.etcd.io/etcd/raft.(*raftLog).maybeCommit
func maybeCommit(log unsafe.Pointer, index, term uint64) bool

// Discards log output, because formatting it would dominate the run time.
type quiet struct{}

func (quiet) Debug(...interface{})                   {}
func (quiet) Debugf(string, ...interface{})          {}
func (quiet) Info(...interface{})                    {}
func (quiet) Infof(string, ...interface{})           {}
func (quiet) Warning(...interface{})                 {}
func (quiet) Warningf(string, ...interface{})        {}
func (quiet) Error(...interface{})                   {}
func (quiet) Errorf(string, ...interface{})          {}
func (quiet) Fatal(v ...interface{})                 { panic(fmt.Sprint(v...)) }
func (quiet) Fatalf(format string, v ...interface{}) { panic(fmt.Sprintf(format, v...)) }
func (quiet) Panic(v ...interface{})                 { panic(fmt.Sprint(v...)) }
func (quiet) Panicf(format string, v ...interface{}) { panic(fmt.Sprintf(format, v...)) }
