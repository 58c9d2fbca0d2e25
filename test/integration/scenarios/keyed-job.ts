/** A workflow with a key and a limit, which logs the start and end of its task. */
import { appendFileSync } from "node:fs";
import { join } from "node:path";
import { workflow } from "../../../src/mod.ts";

export const jobs = [0, 1, 2, 3].flatMap((n) => ["a", "b"].map((key) => `${key} ${n}`));

export function defineKeyedJob(folder: string, work: (id: string) => Promise<void> = async () => {}) {
  const log = (line: string) => appendFileSync(join(folder, "log"), `${line}\n`);
  return workflow({ name: "job", key: (id: string) => id[0]!, concurrency: 1 }, (id: string, ctx) =>
    ctx.task("work", async () => {
      log(`+${id}`);
      await work(id);
      log(`-${id}`);
    }),
  );
}
