/** Real workerd and an Upstash store for one scenario. They close when the test ends. */
import { join } from "node:path";
import { onTestFinished } from "vitest";
import { RestProxy } from "../../support/redis/redis-rest.ts";
import { sharedRedis } from "../../support/redis.ts";
import { bundleHandler, startWorkerd } from "../../support/runtimes/workerd.ts";
import { type Endpoint, startProxy } from "./loopback.ts";

export interface UpstashSettings {
  readonly url: string;
  readonly token: string;
  readonly prefix: string;
  readonly region?: string;
}

let bundle: Promise<string> | undefined;

export async function startUpstash(): Promise<UpstashSettings> {
  const proxy = await RestProxy.start(await sharedRedis());
  onTestFinished(async () => await proxy[Symbol.asyncDispose]());
  return { url: proxy.url, token: proxy.token, prefix: `scenario-${crypto.randomUUID()}` };
}

/** Deploys workerd-app.ts behind a load balancer. */
export async function startEdgeWorker(settings: object): Promise<Endpoint> {
  bundle ??= bundleHandler(join(import.meta.dirname, "workerd-app.ts"));
  const workerd = await startWorkerd(await bundle, { SETTINGS: JSON.stringify(settings) });
  onTestFinished(async () => await workerd[Symbol.asyncDispose]());
  const { hostname: host, port } = new URL(workerd.url);
  return await startProxy(() => ({ host, port: Number(port) }));
}
