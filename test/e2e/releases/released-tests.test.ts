// @isolate loads other releases of the package
/** Runs each release's own tests of the public API against this checkout. */
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { type Release, releases } from "../../support/releases.ts";
import { isLong } from "../../support/seed.ts";
import { knownDifferences } from "./known-differences.ts";
import { ReleasedSuite } from "./released-suite.ts";

/**
 * Patterns below the release's `test/`. A long run executes every group but `sample`. Left out are fault injection, packaging,
 * and the conformance suites, whose cases come from the installed packages rather than from the release.
 */
const groups: Record<Release, Record<string, readonly string[]>> = {
  "0.1.0": {
    sample: ["features/{human,streaming}", "unit/agent/{approval,react}"],
    features: ["features/*"],
    units: ["unit/*/*", "unit/ports"],
    servers: ["rpc/*", "langgraph/!(validation-*)"],
  },
  "0.2.0": {
    sample: [
      "integration/features/{busy-thread,durable-waits,interrupts,rollback,streaming,subgraphs,time-travel}",
      "integration/langgraph-api/{request-guards,runs-and-replicas}",
      "integration/rpc/runs-http",
      "unit/agent/{react-agent,residency,tools/approval}",
    ],
    features: ["integration/features/*"],
    units: ["unit/*/**/*", "unit/{deprecated-aliases,option-validation,system-ports}"],
    servers: ["integration/{langgraph,langgraph-api,rpc}/!(validation-*)", "e2e/serve/*"],
    stores: ["integration/conformance/{durable-waits,set-region,thread-transfer}"],
    clusters: ["e2e/cluster/{cli,dead-letter,drain,graph-versions,residency,streams}"],
  },
  "0.3.0": {
    sample: [
      "integration/features/{chain-limits,cleanup-handler,durable-waits,race-waits,rollback,users-and-memory}",
      "unit/agent/{nested-agents,tools/approval,usage/nested-usage-tracker}",
    ],
    features: ["integration/features/*"],
    units: ["unit/*/**/*", "unit/{deprecated-aliases,option-validation,system-ports}"],
    servers: ["integration/{langgraph,langgraph-api,rpc}/!(validation-*)", "e2e/serve/*"],
    stores: ["integration/conformance/{durable-waits,set-region,thread-transfer}"],
    clusters: ["e2e/cluster/{cli,dead-letter,drain,graph-versions,residency,streams}"],
  },
  "0.4.0": {
    sample: [
      "integration/features/{cleanup-handler,race-waits,subgraphs-late-calls,subgraphs-retry}",
      "unit/sdk/{ai-sdk/browser-tools,functional/{failure-replay,task},state-graph/chain-owners}",
    ],
    features: ["integration/features/*"],
    units: ["unit/*/**/*", "unit/{deprecated-aliases,option-validation,system-ports}"],
    replay: ["simulation/replay/*"],
    servers: ["integration/{langgraph,langgraph-api,rpc}/!(validation-*)", "e2e/serve/*"],
    stores: ["integration/conformance/{durable-waits,set-region,thread-transfer}"],
    clusters: ["e2e/cluster/{cli,dead-letter,drain,graph-versions,residency,streams}"],
  },
  "0.5.0": {
    sample: [
      "integration/features/{app,on-run-end,progress,run-handles}",
      "unit/{engine/replay/named/{children,contract,deploys},sdk/functional/workflow}",
    ],
    features: ["integration/features/*"],
    units: ["unit/*/**/*", "unit/{deprecated-aliases,option-validation,system-ports}"],
    replay: ["simulation/{named,replay}/*", "integration/positional-replay/*"],
    servers: ["integration/{langgraph,langgraph-api,rpc}/!(validation-*)", "e2e/serve/*"],
    stores: ["integration/conformance/{durable-waits,set-region,thread-transfer}"],
    clusters: ["e2e/cluster/{cli,dead-letter,drain,graph-versions,residency,streams}"],
  },
};
const timeoutMs = isLong ? 3_600_000 : 600_000;

describe.each(releases)("the tests of %s", (release) => {
  const selected = Object.entries(groups[release]).filter(([name]) => isLong !== (name === "sample"));
  const known = Object.values(knownDifferences[release]).flat();
  const setupFiles = release === "0.1.0" ? [join(import.meta.dirname, "ignore-wording.ts")] : [];

  test.each(selected)("%s", { timeout: timeoutMs + 60_000 }, async (_name, patterns) => {
    using suite = new ReleasedSuite(release, setupFiles);
    const files = patterns.map((pattern) => suite.listPublicTests(pattern));
    expect(files).not.toContainEqual([]);
    const results = await suite.run(files.flat(), timeoutMs, known);
    const failures = results
      .filter(({ failure }) => failure)
      .map(({ title, failure }) => `${title}\n${failure?.replace(/\n +at .*node_modules.*/g, "")}`);
    if (failures.length > 0) expect.fail(failures.join("\n\n"));
    expect(results.length).toBeGreaterThanOrEqual(files.flat().length);
  });
});
