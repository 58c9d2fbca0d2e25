/** The names of the keys for peers and runs. Inspect them with `etcdctl get --prefix agentmatic/`. */

import type { Range } from "../../src/server/rpc/etcd-client.ts";

export class KeyLayout {
  readonly peers: Range;
  readonly runs: Range;

  constructor(cluster: string, zone: string) {
    // "-" stands for "no zone". It cannot collide, because zone names never start with a hyphen.
    const prefix = `agentmatic/${cluster}/${zone || "-"}/`;
    this.peers = prefixRange(`${prefix}peers/`);
    this.runs = prefixRange(`${prefix}runs/`);
  }

  peer(name: string): string {
    return this.peers.from + name;
  }

  peerOf(key: string): string {
    return key.slice(this.peers.from.length);
  }

  run(runId: string): string {
    return this.runs.from + runId;
  }

  runOf(key: string): string {
    return key.slice(this.runs.from.length);
  }
}

function prefixRange(prefix: string): Range {
  // "0" is the character after "/".
  return { from: prefix, to: `${prefix.slice(0, -1)}0` };
}
