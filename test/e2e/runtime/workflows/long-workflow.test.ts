import { join } from "node:path";
import { expect, test } from "vitest";
import { start } from "../../../support/process.ts";
import { createProject } from "../../../support/project.ts";

test("a workflow that finishes tasks between kills outlasts maxAttempts, and repeats none", async () => {
  const env = { AGENTMATIC_STORE: `sqlite://${join(createProject({}), "runs.db")}` };
  let output = "";
  for (let life = 0; life < 4; life++) {
    await using child = await start(process.execPath, [join(import.meta.dirname, "long-workflow-child.ts")], { env });
    await child.exited;
    output += child.output;
  }
  expect(output).toContain("result: all");
  expect(output.match(/(?<=^copied ).*/gm)).toEqual(["0.0", "0.1", "0.2", "0.3", "0.4", "0.5", "0.6", "1.0"]);
}, 180_000);
