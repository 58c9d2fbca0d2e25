// P2, P6, P21: processes on every runtime that coordinate only through the Redis server.
import { join } from "node:path";
import { expect, test } from "vitest";
import {
  admitRun,
  claimRequest,
  nextCommit,
  requireRun,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import { type Child, start } from "../../../support/process.ts";
import { RestProxy } from "../../../support/redis/redis-rest.ts";
import { type Runtime, runtimes } from "../../../support/runtimes.ts";
import { RedisFixture } from "./fixture.ts";

const program = join(import.meta.dirname, "child-process.ts");

test("P2, P6, P21: a fenced-out process writes nothing more, and its acknowledged commits are kept", async () => {
  await using fixture = await RedisFixture.open();
  const saver = await fixture.saver();
  const record = await admitRun(saver);
  const { runId, threadId } = record.spec;
  const child = (name: string): Promise<Child> =>
    start(process.execPath, [program, fixture.url, fixture.prefix, "write", runId, name, "100000"]);
  await using first = await child("a");
  await first.line(/^done a-50$/);
  await using second = await child("b");
  const [, seen] = await second.line(/^claimed 2 (\d+)$/);
  await first.line(/^over FencedOut$/);
  await second.line(/^done b-/);
  // Freezes the writer at an arbitrary point before taking over.
  second.signal("SIGSTOP");
  const third = toHeldClaim(await saver.claim(claimRequest(await requireRun(saver, runId))));
  expect(third.fence.epoch).toBe(3);
  expect(await saver.commit([nextCommit(third, { checkpointId: "c" })])).toEqual([{ ok: true }]);
  second.signal("SIGCONT");
  await second.line(/^over FencedOut$/);
  const ids: string[] = [];
  for (let afterSeq = 0; ; ) {
    const page = await saver.commits({ threadId, afterSeq, limit: 1_000 });
    ids.push(...page.map(({ checkpoint }) => checkpoint.checkpointId));
    if (page.length < 1_000) break;
    afterSeq = page.at(-1)!.seq;
  }
  const acknowledged = (writer: Child) => [...writer.output.matchAll(/^done (\S+)$/gm)].map(([, id]) => id!);
  const [ofFirst, ofSecond] = [ids.filter((id) => id.startsWith("a-")), ids.filter((id) => id.startsWith("b-"))];
  expect(ids).toEqual([...ofFirst, ...ofSecond, "c"]);
  expect(ofFirst.length).toBe(Number(seen));
  expect(ofFirst.slice(0, acknowledged(first).length)).toEqual(acknowledged(first));
  expect(ofSecond.slice(0, acknowledged(second).length)).toEqual(acknowledged(second));
  // An in-flight commit may have been applied before the claim without being acknowledged.
  expect(ofSecond.length - acknowledged(second).length).toBeLessThanOrEqual(1);
}, 60_000);

const transports = ["TCP", "REST"] as const;

test.each(transports)(
  "P21: every runtime writes and reads identical bytes over %s",
  async (transport) => {
    await using fixture = await RedisFixture.open();
    await using proxy = await RestProxy.start(fixture.url);
    const results: unknown[] = [];
    for (const runtime of runtimes()) {
      const prefix = `${fixture.prefix}-${runtime.name}`;
      const saver = await fixture.saver({ prefix });
      await admitRun(saver, { runId: "run", threadId: "thread" });
      const url = transport === "REST" ? proxy.url : fixture.url;
      const result = await checkOn(runtime, [url, prefix, "check", "run"], proxy.token);
      const other = await saver.list({ threadId: "thread", limit: 10 });
      expect(asJson(other), `${runtime.name}, read over TCP here`).toEqual(result.list);
      results.push(result);
    }
    expect(results[0]).toMatchObject({
      results: [{ ok: true }, { ok: true }],
      ended: [{ ok: true }],
      run: { state: { status: "succeeded" } },
    });
    expect(results.slice(1)).toEqual([results[0], results[0]]);
  },
  60_000,
);

async function checkOn(runtime: Runtime, given: readonly string[], token: string): Promise<{ list: unknown }> {
  const { cmd, args } = runtime.command([program, ...given]);
  await using child = await start(cmd, args, { env: { TOKEN: token } });
  const { code } = await child.exited;
  expect(code, child.output).toBe(0);
  return JSON.parse(/^read (.*)$/m.exec(child.output)![1]!) as { list: unknown };
}

function asJson(value: unknown): unknown {
  return JSON.parse(JSON.stringify(value, (_, item: unknown) => (item instanceof Uint8Array ? [...item] : item)));
}
