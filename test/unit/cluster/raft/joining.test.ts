import { expect, test } from "vitest";
import { conf, Network } from "./in-memory-network.ts";

test("a new member learns the initial membership, which is in no log entry", () => {
  const network = new Network([1, 2, 3, 4], {}, conf([1, 2, 3]));
  network.elect(1);
  network.node(1).proposeConfChange({ transition: "auto", steps: [{ type: "add-voter", id: 4 }] });
  network.settle();
  network.tick(1, 2);
  expect(network.member(4).conf).toEqual(conf([1, 2, 3, 4]));
});

test("applying a membership change does not overwrite the membership of a pending snapshot", () => {
  const member = new Network([1, 2, 3]).member(3);
  const { node } = member;
  const sent = { from: 1, to: 3, term: 1 };
  const change = { transition: "auto", steps: [{ type: "add-learner", id: 4 }] } as const;
  const entries = [{ type: "conf-change", term: 1, index: 2, change }] as const;
  node.step({ ...sent, type: "append", prevIndex: 1, prevTerm: 1, entries, commit: 2 });
  const ready = node.ready();
  member.store(ready);
  const snapshot = { index: 9, term: 1, conf: conf([1, 2, 3, 5]), data: new Uint8Array() };
  node.step({ ...sent, type: "snapshot", snapshot });
  member.apply(ready);
  expect(member.conf).toEqual(conf([1, 2, 3], { learners: [4] }));
  node.advance();
  member.processReady();
  expect(node.status().conf).toEqual(snapshot.conf);
});
