/** Conformance cases for the heartbeats of cluster members (P4, P11). */
import { maxMembers } from "../../../run/store/run-store-interface.ts";
import { equal } from "../../assert.ts";
import type { ConformanceCase } from "../conformance-case.ts";

const members: ConformanceCase = {
  description: "counts a member's heartbeats from one, for all clients, until it is removed",
  name: "a member's beat counts up from one, for all clients to see, until the member is removed",
  rules: ["P4", "P11"],
  async run({ open }) {
    const [a, b] = [await open(), await open()];
    equal(await b.members(), [], "members of an empty store");
    equal([await a.beat("m-1"), await a.beat("m-1"), await b.beat("m-1"), await b.beat("m-2")], [1, 2, 3, 1], "beats");
    const seen = [...(await a.members())].sort((x, y) => (x.id < y.id ? -1 : 1));
    equal(
      seen,
      [
        { id: "m-1", beat: 3 },
        { id: "m-2", beat: 1 },
      ],
      "members",
    );
    const beats = await Promise.all(Array.from({ length: 10 }, (_, index) => (index % 2 === 0 ? a : b).beat("m-3")));
    equal(
      beats.sort((x, y) => x - y),
      [1, 2, 3, 4, 5, 6, 7, 8, 9, 10],
      "concurrent heartbeat counts",
    );
    await b.removeMember("m-1");
    await b.removeMember("m-1");
    await b.removeMember("never-there");
    equal((await a.members()).map((member) => member.id).sort(), ["m-2", "m-3"], "members after a removal");
    equal(await a.beat("m-1"), 1, "heartbeat count of a member that rejoins");
  },
};

const evictsStalestMember: ConformanceCase = {
  description: "evicts the member with the oldest heartbeat at the member limit",
  name: "a store keeps a bounded number of members: a new one beyond it takes the place of the one silent for longest",
  rules: ["P4", "port"],
  async run({ open }) {
    const saver = await open();
    for (const id of ["kept", "silent"]) await saver.beat(id);
    await Promise.all(Array.from({ length: maxMembers - 2 }, (_, index) => saver.beat(`m-${index}`)));
    equal(await saver.beat("kept"), 2, "heartbeat count of the oldest member");
    equal((await saver.members()).length, maxMembers, "members");
    await saver.beat("new");
    const ids = new Set((await (await open()).members()).map(({ id }) => id));
    equal([ids.size, ids.has("new"), ids.has("kept"), ids.has("silent")], [maxMembers, true, true, false], "members");
  },
};

export const memberCases: readonly ConformanceCase[] = [members, evictsStalestMember];
