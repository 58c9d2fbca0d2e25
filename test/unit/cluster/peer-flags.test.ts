import { expect, test } from "vitest";
import { resolvePeerOptions } from "../../../adapters/host/options/peer-options.ts";
import { parseFlags } from "../../../bin/worker-cli/flags.ts";
import { errorWith, invalidBecause, invalidField } from "../../support/error-matchers.ts";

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
  ["id", "a.peers:9090", {}],
  ["id", '"d"', { id: "d" }],
  ["peers", "HOST:PORT", { id: "a", peers: ["x"] }],
  ["peers", '":9090"', { id: "a", peers: [":9090"] }],
  ["peers", "a:1", { id: "a", peers: ["a:1", "a:1"] }],
  ["consensus", "votes", { id: "a", consensus: "votes" }],
  ["dataDir", "raft", { id: "a", consensus: "raft" }],
  ["etcd", "consensus", { id: "a", consensus: "etcd" }],
])("rejects an invalid %s (%s)", (field, mention, change) => {
  const build = () => resolvePeerOptions({ peers, consensus: "store", ...change } as never, "0.0.0.0:9090");
  expect(build).toThrow(invalidField(field, mention));
});

test.each([
  ["id", "ambiguous", { id: "127", peers: ["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"] }],
  ["peers", "two-raft-peers", { id: "a", peers: ["a:1", "b:1"], consensus: "raft" }],
])("rejects an invalid %s with the reason %s", (field, reason, change) => {
  const build = () => resolvePeerOptions({ consensus: "store", ...change } as never, "0.0.0.0:9090");
  expect(build).toThrow(invalidBecause(field, reason));
});

test.each([
  [
    ["--processes", "--peers"],
    ["--peers", "a:1,b:1,c:1", "--processes", "2"],
  ],
  [
    ["--id", "--peers"],
    ["--id", "a"],
  ],
  [
    ["--data-dir", "--peers"],
    ["--data-dir", "x"],
  ],
  [
    ["--takeover-ms", "--peers"],
    ["--takeover-ms", "5"],
  ],
  [
    ["--consensus", "votes"],
    ["--peers", "a:1", "--consensus", "votes"],
  ],
])("names %j when it rejects %j", (mentions, args) => {
  expect(() => parseFlags(args, "1", () => {})).toThrow(errorWith("InvalidArgument", {}, ...mentions));
});
