/** The workflows of body.test.ts. Each takes the address of a loopback service. */
import nodeCrypto, { randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { get } from "node:http";
import { connect } from "node:net";
import process from "node:process";
import { workflow } from "../../../../src/mod.ts";
import { pauseBriefly } from "../../../support/pause-briefly.ts";

export interface Target {
  readonly url: string;
  readonly echoPort: number;
}

// Bun gives a named import of a builtin no later value.
const nodeUuid = () => ("Bun" in globalThis ? nodeCrypto.randomUUID() : randomUUID());
const read = () => [Date.now(), new Date().toISOString(), Math.random(), crypto.randomUUID(), nodeUuid()];
const post = async (url: string, body = "") => await (await fetch(url, { method: "POST", body })).text();

/** Sends its values from a task, and returns them after a replay. With `DIES`, the worker kills itself in that task. */
export const values = workflow("values", async ({ url }: Target, ctx) => {
  const seen = [read(), await ctx.task("first", () => 1).then(read)];
  await ctx.task("send", async () => {
    await post(`${url}/values`, JSON.stringify(seen));
    if (process.env.DIES) process.kill(process.pid, "SIGKILL");
  });
  await pauseBriefly(ctx, 20);
  return seen;
});

const clients = {
  fetch: ({ url }: Target) => post(`${url}/fetch`),
  http: ({ url }: Target) => once(get(`${url}/http`), "response").then(([response]) => response.resume()),
  async socket({ echoPort }: Target) {
    const socket = connect(echoPort, "127.0.0.1");
    socket.write("/socket");
    await once(socket, "data");
    socket.destroy();
  },
};

export const requests = workflow("requests", async (target: Target & { client: keyof typeof clients }, ctx) => {
  await clients[target.client](target);
  await pauseBriefly(ctx);
  return "finished";
});

export const logs = workflow("logs", async ({ url }: Target, ctx) => {
  for (const id of ["a", "b"]) {
    void post(`${url}/log`);
    await ctx.task({ name: "work", id }, () => post(`${url}/work`));
    await pauseBriefly(ctx);
  }
  return "finished";
});

/** Fans out after plain I/O, backs off beside a request that it does not await, and has a timer beat a slow task and a hung one. */
export const races = workflow("races", async ({ url }: Target, ctx) => {
  const delay = (ms: number) => new Promise<string>((resolve) => setTimeout(resolve, ms, "timer"));
  await readFile(import.meta.filename);
  const mails = await Promise.all(["a", "b"].map(async (user) => await ctx.task("mail", () => user)));
  void post(`${url}/report`);
  const slow = ctx.task("slow", () => delay(200).then(() => "task"));
  const winner = await Promise.race([slow, delay(50)]);
  await slow;
  await pauseBriefly(ctx);
  return [mails, winner, await Promise.race([ctx.task("hung", () => new Promise(() => {})), delay(20)])];
});
