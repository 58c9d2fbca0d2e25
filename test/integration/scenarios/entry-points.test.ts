/**
 * Inserting a sleep, an approval, a retry, a sub-agent, a child run, a worker kill or a replica change alters neither the
 * result nor the context, owner, residency, total usage, cancellation or final webhook, through any entry point.
 */
import { beforeAll, describe, it, vi } from "vitest";
import { generator, givenSeed, sampled, scaled } from "../../support/seed.ts";
import { checkScenario } from "./check-scenario.ts";
import {
  cancelPointNames,
  driverNames,
  findObstacle,
  generateScenario,
  insertionNames,
  type Scenario,
} from "./scenario.ts";

const seeds = Array.from({ length: scaled(4, 40) }, (_, index) => (givenSeed() ?? 0) + index);
const rows = driverNames
  .flatMap((driver) => (["native", "hosted"] as const).map((engine) => ({ driver, engine, stages: [] })))
  .filter((plain) => !findObstacle(plain));

// Workers would log every inserted failure.
beforeAll(() => void vi.stubEnv("AGENTMATIC_LOG", "error"));

for (const [row, plain] of rows.entries()) {
  const { driver, engine } = plain;
  const test = (cases: readonly (readonly [string, Partial<Scenario>])[], count = 1) => {
    const playable = cases.filter(([, changes]) => !findObstacle({ ...plain, ...changes }));
    for (const [title, changes] of sampled(playable, count, row))
      it(title, () => checkScenario({ ...plain, ...changes }));
  };

  // Each row plays every insertion in turn, and one case from a third of the other groups.
  let group = 0;
  const testInTurn = (cases: Parameters<typeof test>[0]) => test(cases, (row + group++) % 3 === 0 ? 1 : 0);

  describe(`${driver} with a ${engine} graph`, () => {
    const supported = insertionNames.filter((name) => !findObstacle({ ...plain, stages: [[[name]]] }));
    test([["every insertion in turn", { stages: supported.map((name) => [[name]]) }]]);
    if (engine === "native") {
      const generated = seeds.map(
        (seed) => [`seed ${seed}`, generateScenario(generator(seed + row), driver, engine)] as const,
      );
      const cases = [["every insertion in turn", { stages: supported.map((name) => [[name]]) }] as const, ...generated];
      testInTurn(cases.map(([title, changes]) => [`an AI SDK agent with ${title}`, { ...changes, sdk: true }]));
    }
    // These only help to locate a fault, so they are left to the whole matrix.
    test([["no insertion", {}], ...supported.map((name) => [`only ${name}`, { stages: [[[name]]] }] as const)], 0);
    testInTurn(cancelPointNames.map((name) => [name, { stages: [[["approval"]], [[name]]] }]));
    testInTurn(
      driverNames.map((staffDriver) => [
        `staff approve with ${staffDriver}`,
        { staffDriver, stages: [[["approval"]]] },
      ]),
    );
    testInTurn([["approval in a child run", { stages: [[["child-run", "approval"]]] }]]);
    const inChild = [...insertionNames.filter((name) => name !== "approval"), ...cancelPointNames];
    testInTurn(inChild.map((name) => [`${name} in a child run`, { stages: [[["child-run", name]]] }]));
    testInTurn(
      seeds.map((seed) => [`seed ${seed}`, generateScenario(generator(seed * rows.length + row), driver, engine)]),
    );
  });
}

it("staff retry from a newly loaded v2 page", () =>
  checkScenario({
    driver: "langGraphV1",
    staffDriver: "langGraphV2",
    engine: "native",
    stages: [[["retry"]], [["approval"]]],
  }));

it("a v2 page that approves while another task is awake reports its own run's failure", () =>
  checkScenario({
    driver: "useChat",
    staffDriver: "langGraphV2",
    engine: "native",
    stages: [[["child-run-awaited-later"], ["child-run-awaited-later", "approval"]], [["retry"]]],
  }));
