/** The workflow that the workers of workflow-limit.test.ts serve. It logs when its task begins and ends, in the folder of its input. */
import { appendFileSync, existsSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { workflow } from "../../../src/mod.ts";
import { pauseBriefly } from "../../support/pause-briefly.ts";

export interface Job {
  readonly folder: string;
  readonly id: string;
  readonly account: string;
  /** The task lasts until a file of this name exists. */
  readonly gate?: string;
  readonly napMs?: number;
}

export interface Edge extends Pick<Job, "id" | "account"> {
  readonly isStart: boolean;
  readonly pid: number;
}

export const limit = 2;

export const sync = workflow(
  { name: "sync", concurrency: { limit, key: ({ account }: Job) => account } },
  async ({ folder, id, account, gate = "edges", napMs }: Job, ctx) => {
    const log = (isStart: boolean) =>
      appendFileSync(join(folder, "edges"), `${JSON.stringify({ id, account, isStart, pid: process.pid })}\n`);
    if (napMs) await pauseBriefly(ctx, napMs);
    await ctx.task("work", async () => {
      log(true);
      do await sleep(20);
      while (!existsSync(join(folder, gate)));
      log(false);
    });
    return id;
  },
);
