import { expect, test } from "vitest";
import { resolvePeerOptions } from "../../../adapters/host/config/peer-options.ts";
import { parseFlags } from "../../../bin/worker-cli/flags.ts";

const peers = ["a.peers:9090", "b.peers:9090", "c.peers:9090"];

test.each([
  ["a.peers:9090", undefined, "a.peers:9090"],
  ["0.0.0.0:9090", "b", "b.peers:9090"],
  ["0.0.0.0:9090", "b.peers", "b.peers:9090"],
  ["0.0.0.0:9090", "c.peers:9090", "c.peers:9090"],
])("resolves listen address %s and id %s to peer %s", (listen, id, self) => {
  const options = { peers, consensus: "store", ...(id === undefined ? {} : { id }) } as const;
  expect(resolvePeerOptions(options, listen)).toMatchObject({ self });
});

test.each([
  [/^id: .*a\.peers:9090/, {}],
  [/^id: "d"/, { id: "d" }],
  [/^id: "127" .*several/, { id: "127", peers: ["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"] }],
  [/^peers: "x" is not HOST:PORT/, { id: "a", peers: ["x"] }],
  [/^peers: ":9090"/, { id: "a", peers: [":9090"] }],
  [/^peers: a:1 is listed twice/, { id: "a", peers: ["a:1", "a:1"] }],
  [/^consensus: "votes"/, { id: "a", consensus: "votes" }],
  [/^peers: two /, { id: "a", peers: ["a:1", "b:1"], consensus: "raft" }],
  [/^dataDir: .*consensus raft/, { id: "a", consensus: "raft" }],
  [/^etcd: .*consensus etcd/, { id: "a", consensus: "etcd" }],
])("%s", (message, change) => {
  const build = () => resolvePeerOptions({ peers, consensus: "store", ...change } as never, "0.0.0.0:9090");
  expect(build).toThrow(expect.objectContaining({ code: "InvalidArgument", message: expect.stringMatching(message) }));
});

test.each([
  ["--processes cannot be combined with --peers", ["--peers", "a:1,b:1,c:1", "--processes", "2"]],
  ["--id requires --peers", ["--id", "a"]],
  ["--data-dir requires --peers", ["--data-dir", "x"]],
  ["--takeover-ms requires --peers", ["--takeover-ms", "5"]],
  ["--consensus <engine>", ["--peers", "a:1", "--consensus", "votes"]],
])("%s", (message, args) => {
  expect(() => parseFlags(args, "1", () => {})).toThrow(message);
});
