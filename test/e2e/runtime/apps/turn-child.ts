/** An application and graph module for turn.test.ts. It prints each effect as a line. With HANG, the model never gives its answer. */
import { env } from "node:process";
import { createApp } from "../../../../adapters/app/mod.ts";
import { buildTurn } from "../../../fixtures/durable-turn/turn.ts";

const answer = buildTurn((user, effect) => {
  console.log(`${user} ${effect}`);
  return effect === "answering" && env.HANG ? new Promise(() => {}) : undefined;
});

export const app = createApp({ graphs: { answer }, takeoverMs: 1_500 });
await app.start();
for (const user of env.USERS?.split(",") ?? []) await app.graphs.answer({ user }, { user, threadId: user });
