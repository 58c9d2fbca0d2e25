// The oracle runs a cluster on etcd's Raft library. It reads one JSON event per line from stdin, and responds to
// each with one line that holds the member's state and output.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
)

const maxLineBytes = 1 << 20

func main() {
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(make([]byte, 1<<16), maxLineBytes)
	output := bufio.NewWriterSize(os.Stdout, 1<<16)
	encoder := json.NewEncoder(output)
	encoder.SetEscapeHTML(false)
	cluster := newCluster()
	for lines.Scan() {
		var event input
		check(json.Unmarshal(lines.Bytes(), &event))
		if event.Op != "end" {
			check(encoder.Encode(cluster.apply(event)))
			continue
		}
		// The caller waits for this line. The next history starts with a fresh cluster.
		cluster = newCluster()
		check(encoder.Encode(event.Op))
		check(output.Flush())
	}
	check(lines.Err())
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
