/** Generated programs whose races have slow or hung losers behave as the same code on a `ctx` that never pauses, across sudden deploys. */
import { expect, test } from "vitest";
import { type NodeRunContext, workflow } from "../../../src/mod.ts";
import { sleep } from "../../../src/ports.ts";
import { type VirtualPorts, virtualPorts } from "../../../src/testing/mod.ts";
import { isLong, replayable, scaled } from "../../support/seed.ts";
import { hourMs, Site } from "../../support/simulation/site.ts";

const types = [
  "race",
  "race",
  "race",
  "task",
  "signal",
  "signal",
  "sleep",
  "delay",
  "map",
  "question",
  "hedge",
] as const;
/** Only a `quick` task wins. A `soft` loser is awaited at the end. */
const rivals = ["quick", "slow", "soft", "hung", "hung"] as const;
const latenciesMs = { quick: 10, slow: 40_000, soft: 40_000, hung: Number.POSITIVE_INFINITY };
const timeoutMs = 2_000;

interface Step {
  readonly type: (typeof types)[number];
  readonly id: string;
  readonly rival: (typeof rivals)[number];
  readonly isInFunction: boolean;
  readonly hasPlainTimer: boolean;
}

interface Calls {
  task<T>(name: string, run: () => Promise<T>): Promise<T>;
  sleep(ms: number, options: { id: string }): Promise<unknown>;
  waitForSignal(name: string): Promise<unknown>;
  interrupt(question: string): unknown;
}

test(
  "programs with hung losers behave as on a ctx that never pauses",
  () =>
    replayable(async (random) => {
      const pick = <T>(items: readonly T[]) => items[Math.floor(random() * items.length)]!;
      for (let count = scaled(6, 300); count > 0; count--) {
        const program = Array.from({ length: pick([3, 5, 7]) }, (_, index): Step => {
          const [isInFunction, hasPlainTimer] = [random() < 0.5, random() < 0.5];
          return { type: pick(types), id: `c${index}`, rival: pick(rivals), isInFunction, hasPlainTimer };
        });
        const ports = virtualPorts();
        const plain: Calls = {
          task: (_name, run) => run(),
          sleep: (ms) => sleep(ports.timers, ms),
          waitForSignal: async (name) => name,
          interrupt: (question) => question,
        };
        const expected = await ports.settle(interpret(program, plain, ports), { limitMs: hourMs });
        expect(await runDurably(program, random), JSON.stringify(program)).toEqual(expected);
      }
    }),
  isLong ? 3_600_000 : 300_000,
);

async function interpret(program: readonly Step[], ctx: Calls, { timers }: VirtualPorts): Promise<unknown[]> {
  const [seen, late]: [unknown[], Promise<unknown>[]] = [[], []];
  const work = <T>(name: string, ms: number, result: T) =>
    ctx.task(name, () => (Number.isFinite(ms) ? sleep(timers, ms).then(() => result) : new Promise<T>(() => {})));
  for (const { type, id, rival, isInFunction, hasPlainTimer } of program) {
    if (type === "task") seen.push(await work(id, 10, seen.join()));
    else if (type === "signal") seen.push(await ctx.waitForSignal(id));
    else if (type === "question") seen.push(ctx.interrupt(id));
    else if (type === "sleep") await ctx.sleep(5_000, { id });
    else if (type === "delay") await sleep(timers, 45_000);
    else if (type === "map") seen.push(await Promise.all([30, 10].map(async (ms) => await work(id, ms, ms))));
    else {
      const ask = () => work(id, latenciesMs[rival], id);
      const inFunction = async () => `${await work(`${id} first`, 10, "loaded")} ${await ask()}`;
      const asking = isInFunction ? inFunction() : ask();
      const hedge = async () => await work(`${id} hedge`, timeoutMs, id);
      const timeout =
        type === "hedge" ? hedge() : hasPlainTimer ? sleep(timers, timeoutMs) : ctx.sleep(timeoutMs, { id });
      const winner = await Promise.race([asking, timeout.then(() => "timed out")]);
      if (rival === "soft") late.push(asking);
      seen.push(winner);
    }
  }
  return [...seen, ...(await Promise.all(late))];
}

async function answerWhenAsked(site: Site, question: string): Promise<void> {
  for (let waitedMs = 0; waitedMs < hourMs; waitedMs += 5_000) {
    const open = (await site.get("r")).interrupts.find(({ value }) => value === question);
    if (open) return await site.act(site.run("r").answer(open.id, question));
    await site.ports.advance(5_000);
  }
  throw new Error(`The question ${question} was not asked`);
}

async function runDurably(program: readonly Step[], random: () => number): Promise<unknown> {
  const site = new Site();
  const flow = workflow("flow", (_: string, ctx: NodeRunContext) => interpret(program, ctx, site.ports));
  await site.deploy({ flow });
  await site.submit("r");
  let deployCount = 0;
  for (const { type, id } of program) {
    await site.ports.advance(random() * 20_000);
    if (type === "signal") await site.signal("r", id, id);
    if (type === "question") await answerWhenAsked(site, id);
    if (random() < 0.7 || ++deployCount > 2) continue;
    await site.ports.settle(site.app.close({ drainMs: 0 }));
    await site.deploy({ flow });
  }
  const result = await site.ports.settle(site.run("r").result(), { limitMs: hourMs });
  await site.stop();
  return result;
}
