/** Named replay in a real process, which is killed and replaced by a release with other steps. */
import { join } from "node:path";
import { expect, test } from "vitest";
import { run, start } from "../../../support/process.ts";
import { createProject } from "../../../support/project.ts";

const args = [join(import.meta.dirname, "workflow-child.ts")];
const timeoutMs = 90_000;

test("the next release finishes a killed process's workflows, and repeats no finished task", async () => {
  const store = { AGENTMATIC_STORE: `sqlite://${join(createProject({}), "runs.db")}` };
  await using first = await start(process.execPath, args, { env: { ...store, RELEASE: "1" } });
  for (const effect of ["reserve", "undo declined", "send tea"])
    await first.line(new RegExp(`^starting: ${effect}$`), { timeoutMs });
  await first.kill();

  const { output } = await run(process.execPath, args, { env: { ...store, RELEASE: "2" }, timeoutMs });

  const results = [["price milk", "price tea", "charge"], "undo declined", "send tea"];
  expect(output).toContain(`results: ${JSON.stringify(results)}`);
  expect(effectsIn(first.output)).toEqual(["mail", "pack tea", "pay", "price milk", "price tea"]);
  expect(effectsIn(output)).toEqual(["charge", "check", "label", "reserve", "send tea", "undo declined"]);
}, 180_000);

function effectsIn(output: string): string[] {
  return (output.match(/(?<=^effect: ).*/gm) ?? []).sort();
}
