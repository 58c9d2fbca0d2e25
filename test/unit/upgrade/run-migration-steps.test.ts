import { expect, it } from "vitest";
import { systemPorts } from "../../../src/ports.ts";
import { MemorySaver } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import type { MigrationStep } from "../../../src/upgrade/migration-step.ts";
import { runMigrationSteps } from "../../../src/upgrade/run-migration-steps.ts";

const context = { saver: new MemorySaver(), ports: systemPorts, graphs: new Map() };

function recordingStep(subject: string, pageCounts: readonly number[], events: string[]): MigrationStep {
  return {
    subject,
    check: async () => void events.push(`check ${subject}`),
    async *scan() {
      for (const count of pageCounts) yield { count, convert: async () => void events.push(`${count} ${subject}`) };
    },
  };
}

it("runs every check before it converts the first page", async () => {
  const events: string[] = [];
  const steps = [recordingStep("apples", [2, 1], events), recordingStep("pears", [4], events)];

  const counts = await runMigrationSteps(context, { steps });

  expect(events).toEqual(["check apples", "check pears", "2 apples", "1 apples", "4 pears"]);
  expect(counts).toEqual([
    { subject: "apples", count: 3 },
    { subject: "pears", count: 4 },
  ]);
});

it("counts and reports progress in a dry run, but converts nothing", async () => {
  const events: string[] = [];
  const steps = [recordingStep("apples", [2, 1], events)];

  await runMigrationSteps(context, { steps, dryRun: true, onProgress: ({ count }) => void events.push(`at ${count}`) });

  expect(events).toEqual(["check apples", "at 2", "at 3"]);
});
