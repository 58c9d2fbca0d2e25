// Two processes of Cloudflare's runtime serve the same handler. One of them is killed in the middle of a run.
import { join } from "node:path";
import { connectRuns } from "agentmatic/edge";
import { RestProxy } from "../../test/support/redis/redis-rest.ts";
import { startRedis } from "../../test/support/redis.ts";
import { bundleHandler, startWorkerd } from "../../test/support/runtimes/workerd.ts";
import { serveSite } from "./site.ts";

const started: AsyncDisposable[] = [];

try {
  const code = await bundleHandler(join(import.meta.dirname, "worker.ts"), { minify: true });
  const token = crypto.randomUUID();
  const env = { ...(await store()), TRIPS_TOKEN: token };
  const first = await disposeLater(startWorkerd(code, env));
  const second = await disposeLater(startWorkerd(code, env));
  console.log(`workerd at ${first.url} (pid ${first.child.pid}) and ${second.url} (pid ${second.child.pid})`);

  const runs = connectRuns([first.url, second.url], { token });
  const { runId, threadId } = await runs.submit({ graph: "trip", input: { place: "Lisbon" } });
  const steps: string[] = [];
  for await (const frame of runs.join(runId, { events: ["updates"] })) {
    if (frame.type === "end") {
      console.log(`${frame.interrupts[0]?.value} yes`);
      continue;
    }
    steps.push(frame.node);
    console.log(`${frame.node}: ${(frame.data as { notes: string[] }).notes[0]}`);
    if (steps.length > 1) continue;
    await first.child.kill();
    console.log(`Killed pid ${first.child.pid}. The other process takes over the run when its lease expires.`);
  }
  const { output } = await runs.wait((await runs.resume({ threadId, answer: "yes" })).runId);
  console.log(`RESULT ${JSON.stringify({ steps, booked: (output as { booked: boolean }).booked })}`);

  if (process.argv.includes("--page")) {
    const site = await disposeLater(serveSite(second.url, token));
    console.log(`Open ${site.url} in a browser. Press Ctrl-C to stop.`);
    await new Promise((resolve) => process.once("SIGINT", resolve));
  }
} finally {
  for (const resource of started.reverse()) await resource[Symbol.asyncDispose]();
}

/** Uses Upstash if its variables are set. Otherwise, starts a local Redis behind an Upstash-compatible REST proxy. */
async function store(): Promise<Record<string, string>> {
  const { UPSTASH_REDIS_REST_URL, UPSTASH_REDIS_REST_TOKEN = "" } = process.env;
  if (UPSTASH_REDIS_REST_URL) return { UPSTASH_REDIS_REST_URL, UPSTASH_REDIS_REST_TOKEN };
  const { url, token } = await disposeLater(RestProxy.start((await disposeLater(startRedis())).url));
  return { UPSTASH_REDIS_REST_URL: url, UPSTASH_REDIS_REST_TOKEN: token };
}

async function disposeLater<T extends AsyncDisposable>(starting: Promise<T>): Promise<T> {
  const resource = await starting;
  started.push(resource);
  return resource;
}
