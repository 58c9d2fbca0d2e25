import fc from "fast-check";
import { describe, expect, it } from "vitest";
import { quorumValue, tallyVotes } from "../../../../src/cluster/raft/quorum.ts";
import type { MemberId } from "../../../../src/cluster/raft/types.ts";

const jointConfigs = fc.record({
  voters: fc.uniqueArray(fc.integer({ min: 1, max: 7 }), { minLength: 1 }),
  outgoing: fc.uniqueArray(fc.integer({ min: 1, max: 7 })),
});
const isMajority = (ids: readonly MemberId[], of: readonly MemberId[]) => ids.length * 2 > of.length;

describe("a quorum", () => {
  it.each([
    [[1], 5],
    [[1, 2], 4],
    [[1, 2, 3], 4],
    [[1, 2, 3, 4], 3],
    [[1, 2, 3, 4, 5], 3],
  ])("of voters %j has reached index %i", (voters, index) => {
    expect(quorumValue({ voters, outgoing: [] }, (id) => 6 - id)).toBe(index);
  });

  it("commits the highest index that a majority of both configurations has", () => {
    fc.assert(
      fc.property(
        jointConfigs,
        fc.array(fc.integer({ min: 0, max: 9 }), { minLength: 7, maxLength: 7 }),
        (conf, match) => {
          const of = (id: MemberId) => match[id - 1] ?? 0;
          const hasQuorum = (index: number) =>
            [conf.voters, conf.outgoing].every(
              (ids) =>
                ids.length === 0 ||
                isMajority(
                  ids.filter((id) => of(id) >= index),
                  ids,
                ),
            );
          const index = quorumValue(conf, of);
          expect([hasQuorum(index), hasQuorum(index + 1)]).toEqual([true, false]);
        },
      ),
    );
  });

  it("wins a vote with both majorities, loses it once that is impossible, and is otherwise undecided", () => {
    const votes = fc.array(fc.constantFrom(true, false, undefined), { minLength: 7, maxLength: 7 });
    fc.assert(
      fc.property(jointConfigs, votes, (conf, cast) => {
        const wins = (open: boolean) =>
          [conf.voters, conf.outgoing].every(
            (ids) =>
              ids.length === 0 ||
              isMajority(
                ids.filter((id) => cast[id - 1] ?? open),
                ids,
              ),
          );
        const expected = wins(false) ? "won" : wins(true) ? "open" : "lost";
        expect(tallyVotes(conf, (id) => cast[id - 1])).toBe(expected);
      }),
    );
  });
});
