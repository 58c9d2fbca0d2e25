/**
 * A child process for the Redis tests. Arguments: URL PREFIX MODE RUN NAME COMMITS.
 *
 * - `write` claims the run and commits in a loop. It prints `claimed EPOCH SEQ`, `done ID` and `over CODE`.
 * - `check` claims and finishes the run, reads everything back and prints `read JSON`.
 */
import process from "node:process";
import { RedisSaver } from "../../../../adapters/redis/mod.ts";
import {
  advanceHead,
  claimRequest,
  finishOf,
  nextCommit,
  requireRun,
  taskWrites,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";

const [url = "", prefix = "", mode = "", runId = "", name = "", commits = ""] = process.argv.slice(2);
const saver = url.startsWith("http")
  ? new RedisSaver({ url, token: process.env.TOKEN ?? "", prefix })
  : new RedisSaver({ url, prefix });

if (mode === "write") await write();
else if (mode === "check") await check();
else throw new Error(`unknown mode ${mode}`);
await saver.close();

async function write(): Promise<void> {
  const held = toHeldClaim(await saver.claim(claimRequest(await requireRun(saver, runId))));
  console.log(`claimed ${held.fence.epoch} ${held.head.seq}`);
  for (let count = 0; count < Number(commits); count++) {
    const commit = nextCommit(held, { checkpointId: `${name}-${held.head.seq + 1}` });
    const [result] = await saver.commit([commit]);
    if (!result?.ok) return console.log(`over ${result?.error.code}`);
    advanceHead(held, commit);
    console.log(`done ${commit.checkpoint!.checkpointId}`);
  }
  console.log("over all");
}

async function check(): Promise<void> {
  const held = toHeldClaim(
    await saver.claim(claimRequest(await requireRun(saver, runId), { owner: "w", nonce: "n".repeat(22) })),
  );
  const { threadId } = held;
  const values = { bytes: new Uint8Array([0, 128, 255]), text: new TextEncoder().encode("\ufeff é \u{1f600}\0") };
  const first = nextCommit(held, { checkpointId: "first", values });
  const committed = await saver.commit([{ ...first, commitId: "commit-1" }]);
  advanceHead(held, { ...first, commitId: "commit-1" });
  const writes = [taskWrites(held, "\u{1f600}"), taskWrites(held, "\ufffd", { data: new Uint8Array([255]) })];
  const written = await saver.putWrites([{ fence: held.fence, writes }]);
  const last = nextCommit(held, { checkpointId: "last", finish: finishOf(held) });
  const ended = await saver.commit([{ ...last, commitId: "commit-2" }]);
  const read = {
    results: [...committed, ...written],
    ended,
    list: await saver.list({ threadId, limit: 10 }),
    run: await saver.getRun(runId),
  };
  console.log(`read ${JSON.stringify(read, (_, value) => (value instanceof Uint8Array ? [...value] : value))}`);
}
