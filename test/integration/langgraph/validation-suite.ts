// Runs LangGraph's published conformance suite against AgentmaticSaver.
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, test } from "vitest";
import { AgentmaticSaver } from "../../../adapters/langgraph/mod.ts";
import { sampled } from "../../support/seed.ts";
import { requirePackages } from "../../support/tools.ts";
import type { Harness, HarnessContext } from "../conformance/harness.ts";

interface Initializer {
  readonly checkpointerName: string;
  beforeAll?(): Promise<void>;
  afterAll?(): Promise<void>;
  createCheckpointer(): Promise<AgentmaticSaver>;
  destroyCheckpointer?(checkpointer: AgentmaticSaver): Promise<void>;
}

interface Suite {
  validate(initializer: Initializer): void;
  deltaChannelHistoryTests(initializer: Initializer): void;
}

/** The number of tests in `@langchain/langgraph-checkpoint-validation`. */
export const suiteTestCount = 718;
export const deltaTestCount = 8;
/** A prime, so that the sample does not fall into step with one dimension of the table. */
const listCasesPerStore = 61;

/** Declares the main and delta suites for a store, each followed by a check of its test count. */
export async function validateStore(harness: Harness): Promise<void> {
  // Most of the suite is one table of `list` arguments. It runs in full on the memory saver and is sampled elsewhere.
  let omitted = 0;
  const sampledIt = Object.assign((...args: Parameters<typeof it>) => it(...args), {
    skip: it.skip,
    each(cases: readonly object[]) {
      const selected = harness.name === "memory" ? cases : sampled(cases, listCasesPerStore);
      omitted += cases.length - selected.length;
      return it.each(selected);
    },
  });
  // The suite takes vitest's functions from the global scope.
  Object.assign(globalThis, { describe, it: sampledIt, test, expect, beforeAll, beforeEach, afterAll, afterEach });
  const { validate, deltaChannelHistoryTests } = await loadSuite();
  // Starts the store's server now, because that can exceed the hook timeout.
  const context = await harness.create();
  await context.open();
  await context.dispose();
  const initializer = initializerOf(harness);
  describeWithCount(
    `LangGraph's suite over ${harness.name}`,
    () => suiteTestCount - omitted,
    () => validate(initializer),
  );
  describeWithCount(
    `LangGraph's delta suite over ${harness.name}`,
    () => deltaTestCount,
    () => deltaChannelHistoryTests(initializer),
  );
}

function describeWithCount(name: string, expected: () => number, declare: () => void): void {
  describe(name, () => {
    let tests = 0;
    afterEach(() => {
      tests++;
    });
    declare();
    it("ran every selected test", () => expect(tests).toBe(expected()));
  });
}

function initializerOf(harness: Harness): Initializer {
  const contexts = new Map<AgentmaticSaver, HarnessContext>();
  return {
    checkpointerName: "AgentmaticSaver",
    async createCheckpointer() {
      const context = await harness.create();
      const checkpointer = new AgentmaticSaver(await context.open());
      contexts.set(checkpointer, context);
      return checkpointer;
    },
    async destroyCheckpointer(checkpointer) {
      await checkpointer.release();
      await contexts.get(checkpointer)!.dispose();
      contexts.delete(checkpointer);
    },
  };
}

async function loadSuite(): Promise<Suite> {
  const name = "langgraph-checkpoint-validation";
  const folder = join(requirePackages("langgraph"), "@langchain", name);
  return (await import(pathToFileURL(join(folder, "dist", "index.js")).href)) as Suite;
}
