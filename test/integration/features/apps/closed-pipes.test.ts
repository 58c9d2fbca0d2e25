import { spawn } from "node:child_process";
import { once } from "node:events";
import process from "node:process";
import { text } from "node:stream/consumers";
import { expect, test } from "vitest";
import { bundled } from "../../../support/bundle.ts";

test.each(["agentmatic", "agentmatic-worker"] as const)("%s exits quietly if stdout is closed", async (name) => {
  const child = spawn(process.execPath, [bundled(`bin/${name}.ts`), "--help"]);
  child.stdout.destroy();
  const [stderr, [code]] = await Promise.all([text(child.stderr), once(child, "close")]);
  expect({ stderr, code }).toEqual({ stderr: "", code: 0 });
});
