/**
 * A process that is killed during one operation. Arguments: PATH PREFIX NAME MOMENT, where NAME is an operation or
 * `setup`. It kills itself `inside` the transaction or once the call is `answered`. With `any`, it prints `go` and the
 * test kills it.
 */
import { writeSync } from "node:fs";
import process from "node:process";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import { operations } from "./saver-operations.ts";

const [, , path = "", prefix = "", name = "", moment = ""] = process.argv;

function die(): void {
  process.kill(process.pid, "SIGKILL");
}

let isActing = false;
const saver = new SqliteSaver({ path, inTransaction: () => isActing && moment === "inside" && die() });
if (name === "setup") {
  writeSync(1, "go\n");
  await saver.setup();
} else {
  const operation = operations.find((candidate) => candidate.name === name);
  if (!operation) throw new Error(`Unknown operation: ${name}`);
  await saver.identity();
  isActing = true;
  if (moment === "any") writeSync(1, "go\n");
  await operation.act(saver, prefix);
}
if (moment === "answered") die();
writeSync(1, "done\n");
await new Promise(() => setInterval(() => {}, 60_000));
