/** Runs a workflow's body beside one library that logs, traces or replaces globals, and prints what it has seen. */
import { createRequire } from "node:module";
import { join } from "node:path";
import process from "node:process";
import { setTimeout as delay } from "node:timers/promises";
import { pauseBriefly } from "../../support/pause-briefly.ts";
import type { Untyped } from "./real-clients.ts";

interface Host {
  /** What the body calls before each of its durable calls. */
  readonly use?: (text: string) => void;
  /** Runs between the two runs. */
  readonly change?: () => void;
  /** Flushes the library, and returns what the test should know. */
  readonly finish?: () => unknown;
}

const [name, packages, url, echoPort] = process.argv.slice(2) as [string, string, string, string];
const load: (name: string) => Untyped = createRequire(join(packages, "index.js"));
const fakeMs = 5_000;

const hosts: Record<string, () => Host | Promise<Host>> = {
  async pino() {
    const socket = await load("pino-socket")({ mode: "tcp", address: "127.0.0.1", port: Number(echoPort) });
    const logger = load("pino")(socket);
    return { use: (text) => logger.info(text) };
  },
  winston() {
    const { createLogger, transports } = load("winston");
    const options = { host: "127.0.0.1", port: new URL(url).port };
    const batched = new transports.Http({ ...options, batch: true, batchInterval: 5 });
    const logger = createLogger({ transports: [new transports.Http(options), batched] });
    return { use: (text) => logger.info(text) };
  },
  sentry() {
    const Sentry = load("@sentry/node");
    Sentry.init({ dsn: `${url.replace("//", "//key@")}/1`, tracesSampleRate: 1, spotlight: false });
    const use = (text: string) => Sentry.startSpan({ name: text }, () => Sentry.captureException(new Error(text)));
    return { use, finish: () => Sentry.close() };
  },
  async opentelemetry() {
    const { context, trace } = await import("@opentelemetry/api");
    const { AsyncLocalStorageContextManager } = await import("@opentelemetry/context-async-hooks");
    const { OTLPTraceExporter } = await import("@opentelemetry/exporter-trace-otlp-http");
    const { SimpleSpanProcessor, TracerProvider } = await import("@opentelemetry/sdk-trace");
    const processor = new SimpleSpanProcessor({ exporter: new OTLPTraceExporter({ url, concurrencyLimit: 1_000 }) });
    const provider = new TracerProvider({ spanProcessors: [processor] });
    trace.setGlobalTracerProvider(provider);
    context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
    return { use: (text) => trace.getTracer("shop").startSpan(text).end(), finish: () => provider.shutdown() };
  },
  sinon() {
    const [sinon, saved] = [load("sinon"), Date];
    const change = () => sinon.useFakeTimers({ now: fakeMs, toFake: ["Date"] });
    return { change, finish: () => [Date.now(), sinon.restore(), Date === saved] };
  },
  async "node:test"() {
    const { mock } = await import("node:test");
    const change = () => mock.timers.enable({ now: fakeMs, apis: ["Date"] });
    return { change, finish: () => [Date.now(), mock.timers.reset(), new Date().constructor === Date] };
  },
  next() {
    load("next/dist/server/node-environment");
    const [saved, savedFetch] = [Date, fetch];
    const { workAsyncStorage } = load("next/dist/server/app-render/work-async-storage.external");
    const { workUnitAsyncStorage } = load("next/dist/server/app-render/work-unit-async-storage.external");
    load("next/dist/server/lib/patch-fetch").patchFetch({ workAsyncStorage, workUnitAsyncStorage });
    // The development server does this at each reload.
    const change = () => Object.assign(globalThis, { fetch: savedFetch });
    return { change, finish: () => [Date === saved, new Date().constructor === Date] };
  },
};

const { use, change, finish } = await hosts[name]!();
const { createApp } = await import("../../../adapters/app/mod.ts");
const { workflow } = await import("../../../src/mod.ts");

const read = () => [new Date().toISOString(), Math.random(), crypto.randomUUID()].join();
const retryPolicy = { maxAttempts: 2, initialInterval: 1, retryOn: () => true };
const order = workflow({ name: "order", retryPolicy }, async (_: unknown, ctx) => {
  const first = read();
  use?.("starting");
  const stored = await ctx.task("work", () => delay(30, first));
  use?.("pausing");
  if (use) await pauseBriefly(ctx);
  use?.("woken");
  await ctx.task("finish", () => delay(30));
  // A retry replays the body, also while fake timers have stopped the clock.
  if (ctx.retryAttempt === 1) throw new Error("once more");
  return first === stored;
});
const charge = workflow("charge", (_: unknown, ctx) => fetch(url).then(() => ctx.task("ship", () => 1)));
const app = createApp({ graphs: { order, charge }, store: "memory:", logger: { log() {} } });
await app.start();
const results: unknown[] = [];
for (const threadId of ["first", "second"]) {
  results.push(await app.graphs.order.invoke({}, { threadId }));
  results.push(await app.graphs.charge.invoke({}, { threadId: `${threadId} charge` }).catch(({ code }) => code));
  if (threadId === "first") change?.();
}
await app.close();
console.log(`result: ${JSON.stringify({ results, host: await finish?.() })}`);
