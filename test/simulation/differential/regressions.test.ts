// Minimal graphs from the differential test: one for each fixed mismatch and each intentional difference.
import { beforeAll, describe, expect, test } from "vitest";
import { build, type Library } from "./build-graph.ts";
import { compare } from "./compare-libraries.ts";
import { differences } from "./known-differences.ts";
import { agentmatic, langgraph } from "./libraries.ts";
import type { Action, Case, Condition, GraphDescription, NodeDescription } from "./random-graphs.ts";
import { runAction, type Step } from "./run-action.ts";

let theirs: Library;

beforeAll(async () => {
  theirs = await langgraph();
});

type Some = Partial<Omit<GraphDescription, "nodes">> & Partial<Pick<Case, "before" | "after">>;

function node(own: Partial<NodeDescription> = {}): NodeDescription {
  const plain = { fails: 0, interrupts: 0, goto: [], gotoSends: false, defer: false, retries: false, handled: false };
  return { writes: ["log"], ...plain, inner: null, ...own };
}

function makeCase(nodes: readonly NodeDescription[], actions: readonly Action[], own: Some): Case {
  const { edges = [], joins = [], conditions = [], sequence = 0, before = [], after = [] } = own;
  return { graph: { nodes, edges, joins, conditions, sequence }, before, after, actions };
}

const resume: Action = { kind: "resume" };
const goOn: Action = { kind: "continue" };
const editAs = (as: number): Action => ({ kind: "update", as });
const both = [
  [-1, 0],
  [-1, 1],
] as const;
const sends = (from: number, ...targets: number[]): Condition => ({ from, targets, sends: true });

/** Returns the IDs of the known differences, and fails on any other mismatch. */
async function findDifferences(one: Case): Promise<readonly string[]> {
  const result = await compare(theirs, agentmatic, one);
  expect(result.unknown).toBeUndefined();
  expect(result.actions).toBe(one.actions.length + 1);
  return result.found.map(({ id }) => id);
}

describe("matches LangGraph.js", () => {
  test.each<[string, Case]>([
    [
      "a state update applies after pending writes, and its conditional edge sees them",
      makeCase([node(), node({ asks: 1 }), node(), node()], [editAs(1)], {
        edges: both,
        conditions: [{ from: 1, targets: [2, 3, -1], sends: false }],
      }),
    ],
    [
      "a state update as a finished node applies on top of that node's writes",
      makeCase([node(), node({ asks: 1 })], [editAs(0)], { edges: both }),
    ],
    [
      "a state update may write a channel that has a pending write",
      makeCase([node({ writes: ["overwrite"] }), node({ asks: 1 })], [editAs(0)], { edges: both }),
    ],
    [
      "a join source that reruns in the completing superstep does not count towards the next join",
      makeCase([node(), node(), node()], [], {
        edges: [
          [-1, 0],
          [-1, 2],
          [0, 1],
          [0, 2],
        ],
        joins: [{ from: [1, 2], to: 1 }],
      }),
    ],
    [
      "a join source that reruns before the deferred target does not count towards the next join",
      makeCase([node(), node(), node({ defer: true }), node()], [], {
        edges: [...both, [-1, 3], [3, 1], [2, 0]],
        joins: [{ from: [0, 1], to: 2 }],
      }),
    ],
    [
      "the history lists every scheduled task, however its result was stored",
      makeCase([node(), node({ asks: 1 }), node()], [resume, goOn], {
        edges: [...both, [-1, 2], [1, 2]],
        after: [2],
      }),
    ],
    [
      "interruptAfter applies to a node that ran as a Send task",
      makeCase([node(), node(), node()], [goOn], {
        edges: [
          [-1, 0],
          [1, 2],
        ],
        conditions: [sends(0, 1)],
        after: [1],
      }),
    ],
    [
      "Send tasks from a Command receive nested input, alongside edges and a sequence",
      makeCase([node({ goto: [1, 2], gotoSends: true }), node(), node({ writes: ["sum", "log"] })], [], {
        edges: [
          [-1, 0],
          [0, 1],
        ],
        conditions: [sends(0, 1, 2)],
        sequence: 2,
      }),
    ],
  ])("%s", async (_name, one) => {
    const view = ["unfinished-superstep", "update-during-superstep"];
    expect((await findDifferences(one)).filter((id) => !view.includes(id))).toEqual([]);
  });
});

/** One example per known difference, which fails if LangGraph.js stops differing. */
const meant: Record<string, Case> = {
  "unfinished-superstep": makeCase([node(), node({ asks: 1 })], [], { edges: both }),
  "resumed-tasks": makeCase([node({ asks: 2 })], [resume], { edges: [[-1, 0]] }),
  "conflicting-writes": makeCase([node({ writes: ["mark"] }), node({ writes: ["mark"] })], [goOn], { edges: both }),
  "sibling-failure": makeCase([node(), node({ fails: 9 })], [], { edges: both }),
  "ends-at-step-limit": makeCase([node({ goto: [0] })], [], {
    edges: [[-1, 0]],
    conditions: [{ from: 0, targets: [0, -1], sends: false }],
  }),
  "deferred-with-sends": makeCase([node({ defer: true }), node()], [], {
    edges: [[-1, 0]],
    conditions: [sends(-1, 1)],
  }),
  "join-and-edge": makeCase([node(), node(), node()], [], {
    edges: [...both, [0, 2]],
    joins: [{ from: [0, 1], to: 2 }],
  }),
  "update-during-superstep": makeCase([node({ writes: [] }), node({ asks: 1 }), node()], [editAs(1)], {
    edges: [...both, [0, 2]],
  }),
  "scheduled-after-update": makeCase([node({ defer: true })], [editAs(0)], { edges: [[-1, 0]], before: [0] }),
  "resume-value-reused": makeCase([node({ asks: 2, writes: [] })], [resume, goOn], { edges: [[-1, 0]] }),
};

describe("intentional differences", () => {
  test("every known difference has an example", () => {
    expect(Object.keys(meant).sort()).toEqual(differences.map(({ id }) => id).sort());
  });

  test.each(Object.entries(meant))("%s", async (id, one) => {
    expect(await findDifferences(one)).toContain(id);
  });

  test("sibling-failure: in a subgraph with conflicting pending writes", async () => {
    const inner: GraphDescription = {
      nodes: [node({ fails: 9, retries: true }), node({ writes: ["overwrite"] })],
      edges: both,
      joins: [],
      conditions: [sends(-1, 0, 1)],
      sequence: 0,
    };
    expect(await findDifferences(makeCase([node({ inner })], [], { edges: [[-1, 0]] }))).toContain("sibling-failure");
  });

  test("resume-value-reused: for an interrupt in a failing subgraph", async () => {
    const nodes = [node({ asks: 1 }), node({ fails: 9, retries: true })];
    const inner: GraphDescription = { nodes, edges: both, joins: [], conditions: [], sequence: 0 };
    const one = makeCase([node({ inner }), node({ asks: 1 })], [resume, goOn], { edges: both });
    expect(await findDifferences(one)).toContain("resume-value-reused");
  });

  test("resume-value-reused: hidden by a sibling's failure until the next resume", async () => {
    const inner: GraphDescription = {
      nodes: [node({ fails: 9, retries: true })],
      edges: [[-1, 0]],
      joins: [],
      conditions: [],
      sequence: 0,
    };
    const one = makeCase([node({ inner }), node({ asks: 2, writes: [] })], [resume, goOn], { edges: both });
    expect(await findDifferences(one)).toContain("resume-value-reused");
  });

  test("update-during-superstep: a finished task sends to a deferred node", async () => {
    const one = makeCase([node(), node({ defer: true }), node({ asks: 1 })], [editAs(2)], {
      edges: [...both, [-1, 2]],
      conditions: [sends(0, 1)],
    });
    expect(await findDifferences(one)).toContain("update-during-superstep");
  });

  test("scheduled-after-update: LangGraph.js schedules a join target twice if the update also routes to it", async () => {
    const one = makeCase([node(), node(), node(), node()], [editAs(3)], {
      edges: [...both, [0, 3], [3, 2]],
      joins: [{ from: [0, 1], to: 2 }],
      before: [2],
    });
    expect(await findDifferences(one)).toContain("scheduled-after-update");
    const steps: Step[] = [{ kind: "input", item: "in" }, { kind: "update", as: 3 }, { kind: "continue" }];
    const last = async (library: Library) => {
      const side = { library, graph: build(library, one) };
      const seen = [];
      for (const step of steps) seen.push(await runAction(side, step));
      return seen.at(-1);
    };
    expect(await last(theirs)).toMatchObject({ outcome: "ended", ran: ["n2"], next: ["n2"] });
    expect(await last(agentmatic)).toMatchObject({ outcome: "ended", ran: ["n2"], next: [] });
  });
});
