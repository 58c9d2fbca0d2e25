/** Typical programs that pause, written so that they run on every release from `since` onwards. */
import type { NodeRunContext } from "../../../src/mod.ts";
import type { Release } from "../../support/releases.ts";
import type { PublicApi } from "./checkout.ts";

export interface Tools {
  readonly api: PublicApi;
  /** Records a side effect, and returns its name. */
  effect(name: string): string;
  /** Declares the graph of the program's child runs, and returns it. */
  child<Graph extends object>(graph: Graph): Graph;
}

export interface PausingProgram {
  /** The first release that can run the program. Default: all of them. */
  readonly since?: Release;
  /** The last release whose records do not identify the program's calls. A run that it has paused must halt. */
  readonly haltsUpTo?: Release;
  /** How often it pauses, if each pause gets one answer. */
  readonly pauses: number;
  /** Returns the entrypoint's function. */
  define(tools: Tools): (ctx: NodeRunContext) => Promise<unknown>;
  readonly output: unknown;
  readonly effects: readonly string[];
}

export const hourMs = 3_600_000;
const customers = ["alice", "bob"];

export function answerTo(question: unknown): string {
  return `yes to ${question}`;
}

export const pausingPrograms: Readonly<Record<string, PausingProgram>> = {
  "tasks around a question": {
    pauses: 1,
    define:
      ({ effect }) =>
      async (ctx) => [
        await ctx.task("quote", effect, "quote"),
        ctx.interrupt("pay"),
        await ctx.task("pay", effect, "pay"),
      ],
    output: ["quote", "yes to pay", "pay"],
    effects: ["quote", "pay"],
  },

  "concurrent closures before a question": {
    pauses: 1,
    define:
      ({ effect }) =>
      async (ctx) => [
        await Promise.all(customers.map((name) => ctx.task("quote", () => effect(name)))),
        ctx.interrupt("pay"),
      ],
    output: [["alice", "bob"], "yes to pay"],
    effects: ["alice", "bob"],
  },

  "questions and tasks in a loop": {
    pauses: 2,
    define:
      ({ effect }) =>
      (ctx) =>
        inTurn(async (name) => [ctx.interrupt(name), await ctx.task("refund", () => effect(name))]),
    output: [
      ["yes to alice", "alice"],
      ["yes to bob", "bob"],
    ],
    effects: ["alice", "bob"],
  },

  "nested tasks that ask in a loop": {
    pauses: 2,
    define({ api, effect }) {
      const quote = api.task("quote", effect);
      const refund = api.task("refund", async (name: string) => [await quote(name), api.interrupt(name)]);
      return () => inTurn(refund);
    },
    output: [
      ["alice", "yes to alice"],
      ["bob", "yes to bob"],
    ],
    effects: ["alice", "bob"],
  },

  "concurrent tasks that ask": {
    pauses: 2,
    define({ api, effect }) {
      const refund = api.task("refund", (name: string) => effect(api.interrupt<string>(name)));
      return () => Promise.all(customers.map((name) => refund(name)));
    },
    output: ["yes to alice", "yes to bob"],
    effects: ["yes to alice", "yes to bob"],
  },

  "a task that asks through the outer ctx": {
    haltsUpTo: "0.3.0",
    pauses: 1,
    define:
      ({ effect }) =>
      async (ctx) => [await ctx.task("quote", effect, "quote"), await ctx.task("ask", () => ctx.interrupt("pay"))],
    output: ["quote", "yes to pay"],
    effects: ["quote"],
  },

  "a task that nests through the outer ctx, and then asks": {
    haltsUpTo: "0.3.0",
    pauses: 1,
    define:
      ({ effect }) =>
      (ctx) =>
        ctx.task("order", async () => [await ctx.task("quote", effect, "quote"), ctx.interrupt("pay")]),
    output: ["quote", "yes to pay"],
    effects: ["quote"],
  },

  "tasks that ask through the outer ctx in a loop": {
    haltsUpTo: "0.3.0",
    pauses: 2,
    define:
      ({ effect }) =>
      (ctx) =>
        inTurn((name) => ctx.task("ask", () => effect(ctx.interrupt<string>(name)))),
    output: ["yes to alice", "yes to bob"],
    effects: ["yes to alice", "yes to bob"],
  },

  "tasks that nest through the outer ctx in a loop, before a question": {
    haltsUpTo: "0.3.0",
    pauses: 1,
    define:
      ({ effect }) =>
      async (ctx) => [
        await inTurn((name) => ctx.task("order", () => ctx.task("quote", effect, name))),
        ctx.interrupt("pay"),
      ],
    output: [["alice", "bob"], "yes to pay"],
    effects: ["alice", "bob"],
  },

  "branches that ask and then pay": {
    pauses: 2,
    define:
      ({ effect }) =>
      (ctx) =>
        Promise.all(customers.map(async (name) => [await ctx.interrupt(name), await ctx.task("pay", effect, name)])),
    output: [
      ["yes to alice", "alice"],
      ["yes to bob", "bob"],
    ],
    effects: ["alice", "bob"],
  },

  "a caught error before a question": {
    since: "0.2.0",
    pauses: 1,
    define:
      ({ effect }) =>
      async (ctx) => {
        const charge = () => Promise.reject(new Error(effect("declined")));
        const reason = await ctx.task("charge", charge).catch((error: Error) => error.message);
        return [reason, await ctx.task("notify", effect, "notify"), ctx.interrupt("retry")];
      },
    output: ["declined", "notify", "yes to retry"],
    effects: ["declined", "notify"],
  },

  "subgraphs that ask in a loop": {
    pauses: 2,
    define(tools) {
      const refund = defineRefund(tools);
      return (ctx) => inTurn((name) => ctx.invoke(refund, name));
    },
    output: [
      ["alice", "yes to alice"],
      ["bob", "yes to bob"],
    ],
    effects: ["alice", "bob"],
  },

  "a finished subgraph before a question": {
    pauses: 1,
    define({ api, effect }) {
      const contract = api.entrypoint("contract", (name: string) => effect(name));
      return async (ctx) => [await ctx.invoke(contract, "draft"), ctx.interrupt("sign")];
    },
    output: ["draft", "yes to sign"],
    effects: ["draft"],
  },

  "signals in a loop": {
    since: "0.2.0",
    pauses: 2,
    define:
      ({ effect }) =>
      (ctx) =>
        inTurn(async (name) => [await ctx.task("invoice", effect, name), await ctx.waitForSignal(name)]),
    output: [
      ["alice", "yes to alice"],
      ["bob", "yes to bob"],
    ],
    effects: ["alice", "bob"],
  },

  "a sleep in a task": {
    since: "0.2.0",
    pauses: 1,
    define({ api, effect }) {
      const remind = api.task("remind", () => api.durableSleep(hourMs).then(() => effect("remind")));
      return async (ctx) => [await ctx.task("invoice", effect, "invoice"), await remind()];
    },
    output: ["invoice", "remind"],
    effects: ["invoice", "remind"],
  },

  "children that ask, each followed by a task": {
    since: "0.3.0",
    pauses: 2,
    define(tools) {
      const refund = tools.child(defineRefund(tools));
      return (ctx) =>
        inTurn(async (name) => [
          await ctx.runChild(refund, name),
          await ctx.task("mail", tools.effect, `mail ${name}`),
        ]);
    },
    output: [
      [["alice", "yes to alice"], "mail alice"],
      [["bob", "yes to bob"], "mail bob"],
    ],
    effects: ["alice", "mail alice", "bob", "mail bob"],
  },
};

function defineRefund({ api, effect }: Tools) {
  return api.entrypoint("refund", async (name: string, ctx) => [
    await ctx.task("quote", effect, name),
    ctx.interrupt(name),
  ]);
}

async function inTurn(serve: (customer: string) => Promise<unknown>): Promise<unknown[]> {
  const results: unknown[] = [];
  for (const customer of customers) results.push(await serve(customer));
  return results;
}
