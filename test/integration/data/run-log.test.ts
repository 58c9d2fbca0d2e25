/** A run's log on every saver: through pauses, at its limits, and under retention. */
import { describe, expect, onTestFinished, test } from "vitest";
import { Annotation, Command, END, type Saver, START, StateGraph, workflow } from "../../../src/mod.ts";
import { maxLogLines } from "../../../src/run/api/run-log-api.ts";
import { encrypted, erase, exportPersonalData, KeyRing, RunExpiry } from "../../../src/storage/savers.ts";
import { collect } from "../../support/collect.ts";
import { openDataApi, portsAt } from "../../support/data-api.ts";
import { inApp } from "../../support/in-app.ts";
import type { Harness } from "../conformance/harness.ts";

const keys = KeyRing.parse(`k1:${btoa("k".repeat(32))}`);

const count = new StateGraph({ round: Annotation<number>() })
  .addNode("speak", ({ round = 0 }, ctx) => {
    for (let line = 1; line <= 400; line++) ctx.log.info(`line ${round * 400 + line}`, { pad: "x".repeat(100) });
    return { round: round + 1 };
  })
  .addNode("ask", (_, ctx) => void ctx.interrupt("More?"))
  .addEdge(START, "speak")
  .addConditionalEdges("speak", ({ round }) => (round === 3 ? END : "ask"))
  .addEdge("ask", "speak")
  .compile({ name: "count" });

const greet = workflow("greet", async (name: string, ctx) => {
  const ids = Array.from({ length: 20 }, (_, index) => String(index));
  await Promise.all(ids.map((id) => ctx.task({ name: "part", id }, () => ctx.log.info(`part ${id}`))));
  ctx.log.warn([...name].reverse().join(""));
});

describe.each(["memory", "sqlite", "postgres", "postgres encrypted", "redis", "s3"])(
  "%s",
  { timeout: 120_000 },
  (name) => {
    async function openStores(): Promise<{ plain: Saver; saver: Saver }> {
      const [kind, isEncrypted] = name.split(" ");
      const { harness }: { harness: Harness } = await import(`../conformance/${kind}.ts`);
      expect(await harness.available()).toBeUndefined();
      const context = await harness.create();
      onTestFinished(() => context.dispose());
      const plain = await context.open();
      return { plain, saver: isEncrypted ? encrypted(plain, { keys }) : plain };
    }

    /** Everything that the thread's pending writes hold. */
    async function readStoredWrites(saver: Saver): Promise<string[]> {
      const commits = await saver.commits({ threadId: "t", afterSeq: 0, limit: 1_000 });
      return commits.flatMap(({ writes }) => writes.map(({ data }) => new TextDecoder().decode(data)));
    }

    test("keeps the newest lines of a graph across its pauses and a state update", async () => {
      const { plain, saver } = await openStores();
      const { graphs, runs } = await inApp({ count }, saver);
      await graphs.count.invoke({ round: 0 }, { threadId: "t", runId: "r" });
      const first = await runs.getLog({ runId: "r" });
      expect(first).toMatchObject({ dropped: 0, cursor: 400, hasEnded: false });
      await graphs.count.invoke(new Command({ resume: true }), { threadId: "t" });
      await graphs.count.updateState({ threadId: "t" }, { round: 2 }, "speak");
      await graphs.count.invoke(new Command({ resume: true }), { threadId: "t" });
      const { lines, ...log } = await runs.getLog({ runId: "r" });
      expect(log).toEqual({ dropped: 200, cursor: 1_200, hasEnded: true });
      expect(lines.map(({ message }) => message)).toEqual(
        Array.from({ length: maxLogLines }, (_, at) => `line ${201 + at}`),
      );
      expect(await runs.getLog({ runId: "r", after: first.cursor })).toMatchObject({
        dropped: 0,
        lines: { length: 800 },
      });
      const countLines = async (store: Saver) =>
        (await readStoredWrites(store)).filter((text) => text.includes('"line ')).length;
      expect([await countLines(saver), await countLines(plain)]).toEqual([
        maxLogLines,
        saver === plain ? maxLogLines : 0,
      ]);
    });

    test("expires, exports and erases each run's lines with that run", async () => {
      const { saver } = await openStores();
      const app = await inApp({ greet }, saver);
      for (const runId of ["old", "new"])
        await app.graphs.greet.invoke(`${runId}-terces`, { threadId: "t", runId, user: "mia" });
      await app.close();
      const data = openDataApi(saver);
      const { lines } = await data.getLog!({ runId: "old" });
      expect(lines.map(({ number }) => number)).toEqual(Array.from({ length: 21 }, (_, at) => at + 1));
      expect(lines.at(-1)).toMatchObject({ level: "warn", message: "secret-dlo", task: "greet" });
      expect(JSON.stringify(await collect(exportPersonalData(saver, { user: "mia" })))).toContain("secret-dlo");
      expect(await new RunExpiry(saver, { ttlMs: 1_000, ports: portsAt(() => Date.now() + 60_000) }).sweep()).toBe(1);
      expect((await readStoredWrites(saver)).join().match(/secret-\w+/g)).toEqual(["secret-wen"]);
      await erase(saver, { user: "mia" });
      expect(await readStoredWrites(saver)).toEqual([]);
      await expect(data.getLog!({ runId: "new" })).rejects.toMatchObject({ code: "NotFound" });
    });
  },
);
