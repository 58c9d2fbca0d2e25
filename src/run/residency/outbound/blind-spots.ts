/** What the outbound guard cannot see, for `doctor` and `audit`. Keep it in step with docs/eu/outbound-guard.md. */
import type { GuardMode } from "./outbound-settings.ts";

const inEveryMode = ["child processes", "worker threads", "native addons", "DNS lookups", "what a host forwards"];

const perRun = [
  ...[
    "background senders such as trace exporters",
    "queries that wait in a busy pool or that a client sends again",
    "queues that runs share",
  ],
  "undeclared hosts after ctx.checkRegion",
  ...inEveryMode,
];

const byMode: Readonly<Record<GuardMode, readonly string[]>> = {
  off: ["any request of nodes, tools and libraries, other than model calls"],
  report: perRun,
  enforce: perRun,
  pinned: ["connections opened before the guard was installed", ...inEveryMode],
};

const savedFetch = "a fetch saved before the guard was installed";
const byRuntime: Readonly<Record<string, readonly string[]>> = {
  deno: [savedFetch, "HTTP_PROXY", "remote imports", "redirects of EventSource", "Deno.listenDatagram"],
  bun: [savedFetch, "HTTP_PROXY", "Bun.fetch", "Bun.FetchSession", "Bun.udpSocket", "Bun's SQL, Redis and S3 clients"],
};

/** @param runtime `node`, `deno` or `bun`. Without it, the result includes what depends on the runtime, in short. */
export function listBlindSpots(mode: GuardMode, runtime?: string): readonly string[] {
  if (mode === "off") return byMode.off;
  const native =
    runtime === undefined
      ? ['some native clients of other runtimes than Node (see "agentmatic doctor")']
      : byRuntime[runtime];
  return [...byMode[mode], ...(native ?? [])];
}
