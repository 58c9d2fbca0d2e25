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

type CaseOptions = Partial<Omit<GraphDescription, "nodes">> & Partial<Pick<Case, "before" | "after">>;

function node(overrides: Partial<NodeDescription> = {}): NodeDescription {
  const defaults = {
    fails: 0,
    interrupts: 0,
    goto: [],
    gotoSends: false,
    defer: false,
    retries: false,
    handled: false,
  };
  return { writes: ["log"], ...defaults, subgraph: null, ...overrides };
}

function makeCase(nodes: readonly NodeDescription[], actions: readonly Action[], overrides: CaseOptions): Case {
  const { edges = [], joins = [], conditions = [], sequence = 0, before = [], after = [] } = overrides;
  return { graph: { nodes, edges, joins, conditions, sequence }, before, after, actions };
}

const resume: Action = { kind: "resume" };
const continueRun: Action = { kind: "continue" };
const updateAs = (as: number): Action => ({ kind: "update", as });
const startBoth = [
  [-1, 0],
  [-1, 1],
] as const;
const sends = (from: number, ...targets: number[]): Condition => ({ from, targets, sends: true });

/** Returns the IDs of the known differences, and fails on any other mismatch. */
async function findDifferences(testCase: Case): Promise<readonly string[]> {
  const result = await compare(theirs, agentmatic, testCase);
  expect(result.unexplained).toBeUndefined();
  expect(result.actions).toBe(testCase.actions.length + 1);
  return result.found.map(({ id }) => id);
}

describe("matches LangGraph.js", () => {
  test.each<[string, Case]>([
    [
      "a state update applies after pending writes, and its conditional edge sees them",
      makeCase([node(), node({ interrupts: 1 }), node(), node()], [updateAs(1)], {
        edges: startBoth,
        conditions: [{ from: 1, targets: [2, 3, -1], sends: false }],
      }),
    ],
    [
      "a state update as a finished node applies on top of that node's writes",
      makeCase([node(), node({ interrupts: 1 })], [updateAs(0)], { edges: startBoth }),
    ],
    [
      "a state update may write a channel that has a pending write",
      makeCase([node({ writes: ["overwrite"] }), node({ interrupts: 1 })], [updateAs(0)], { edges: startBoth }),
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
        edges: [...startBoth, [-1, 3], [3, 1], [2, 0]],
        joins: [{ from: [0, 1], to: 2 }],
      }),
    ],
    [
      "the history lists every scheduled task, however its result was stored",
      makeCase([node(), node({ interrupts: 1 }), node()], [resume, continueRun], {
        edges: [...startBoth, [-1, 2], [1, 2]],
        after: [2],
      }),
    ],
    [
      "interruptAfter applies to a node that ran as a Send task",
      makeCase([node(), node(), node()], [continueRun], {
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
  ])("%s", async (_name, testCase) => {
    const ignored = ["unfinished-superstep", "update-during-superstep"];
    expect((await findDifferences(testCase)).filter((id) => !ignored.includes(id))).toEqual([]);
  });
});

/** One example per known difference, which fails if LangGraph.js stops differing. */
const examples: Record<string, Case> = {
  "unfinished-superstep": makeCase([node(), node({ interrupts: 1 })], [], { edges: startBoth }),
  "resumed-tasks": makeCase([node({ interrupts: 2 })], [resume], { edges: [[-1, 0]] }),
  "conflicting-writes": makeCase([node({ writes: ["mark"] }), node({ writes: ["mark"] })], [continueRun], {
    edges: startBoth,
  }),
  "sibling-failure": makeCase([node(), node({ fails: 9 })], [], { edges: startBoth }),
  "ends-at-step-limit": makeCase([node({ goto: [0] })], [], {
    edges: [[-1, 0]],
    conditions: [{ from: 0, targets: [0, -1], sends: false }],
  }),
  "deferred-with-sends": makeCase([node({ defer: true }), node()], [], {
    edges: [[-1, 0]],
    conditions: [sends(-1, 1)],
  }),
  "join-and-edge": makeCase([node(), node(), node()], [], {
    edges: [...startBoth, [0, 2]],
    joins: [{ from: [0, 1], to: 2 }],
  }),
  "update-during-superstep": makeCase([node({ writes: [] }), node({ interrupts: 1 }), node()], [updateAs(1)], {
    edges: [...startBoth, [0, 2]],
  }),
  "scheduled-after-update": makeCase([node({ defer: true })], [updateAs(0)], { edges: [[-1, 0]], before: [0] }),
  "resume-value-reused": makeCase([node({ interrupts: 2, writes: [] })], [resume, continueRun], { edges: [[-1, 0]] }),
};

describe("intentional differences", () => {
  test("every known difference has an example", () => {
    expect(Object.keys(examples).sort()).toEqual(differences.map(({ id }) => id).sort());
  });

  test.each(Object.entries(examples))("%s", async (id, testCase) => {
    expect(await findDifferences(testCase)).toContain(id);
  });

  test("sibling-failure: in a subgraph with conflicting pending writes", async () => {
    const subgraph: GraphDescription = {
      nodes: [node({ fails: 9, retries: true }), node({ writes: ["overwrite"] })],
      edges: startBoth,
      joins: [],
      conditions: [sends(-1, 0, 1)],
      sequence: 0,
    };
    expect(await findDifferences(makeCase([node({ subgraph })], [], { edges: [[-1, 0]] }))).toContain(
      "sibling-failure",
    );
  });

  test("resume-value-reused: for an interrupt in a failing subgraph", async () => {
    const nodes = [node({ interrupts: 1 }), node({ fails: 9, retries: true })];
    const subgraph: GraphDescription = { nodes, edges: startBoth, joins: [], conditions: [], sequence: 0 };
    const testCase = makeCase([node({ subgraph }), node({ interrupts: 1 })], [resume, continueRun], {
      edges: startBoth,
    });
    expect(await findDifferences(testCase)).toContain("resume-value-reused");
  });

  test("resume-value-reused: hidden by a sibling's failure until the next resume", async () => {
    const subgraph: GraphDescription = {
      nodes: [node({ fails: 9, retries: true })],
      edges: [[-1, 0]],
      joins: [],
      conditions: [],
      sequence: 0,
    };
    const testCase = makeCase([node({ subgraph }), node({ interrupts: 2, writes: [] })], [resume, continueRun], {
      edges: startBoth,
    });
    expect(await findDifferences(testCase)).toContain("resume-value-reused");
  });

  test("update-during-superstep: a finished task sends to a deferred node", async () => {
    const testCase = makeCase([node(), node({ defer: true }), node({ interrupts: 1 })], [updateAs(2)], {
      edges: [...startBoth, [-1, 2]],
      conditions: [sends(0, 1)],
    });
    expect(await findDifferences(testCase)).toContain("update-during-superstep");
  });

  test("scheduled-after-update: LangGraph.js schedules a join target twice if the update also routes to it", async () => {
    const testCase = makeCase([node(), node(), node(), node()], [updateAs(3)], {
      edges: [...startBoth, [0, 3], [3, 2]],
      joins: [{ from: [0, 1], to: 2 }],
      before: [2],
    });
    expect(await findDifferences(testCase)).toContain("scheduled-after-update");
    const steps: Step[] = [{ kind: "input", item: "in" }, { kind: "update", as: 3 }, { kind: "continue" }];
    const last = async (library: Library) => {
      const side = { library, graph: build(library, testCase) };
      const seen = [];
      for (const step of steps) seen.push(await runAction(side, step));
      return seen.at(-1);
    };
    expect(await last(theirs)).toMatchObject({ outcome: "ended", ran: ["n2"], next: ["n2"] });
    expect(await last(agentmatic)).toMatchObject({ outcome: "ended", ran: ["n2"], next: [] });
  });
});
