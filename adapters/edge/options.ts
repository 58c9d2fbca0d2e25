/** The options of `edgeWorker`. */

import { checkNames, invalid, type OptionNames } from "../../src/errors.ts";
import type { ContextOf } from "../../src/run/api/runs-api.ts";
import { type Access, readAccessOption } from "../../src/run/auth/grant.ts";
import { checkCount } from "../../src/run/request/field-validators.ts";
import type { ChatHandlerOptions } from "../../src/sdk/ai-sdk/chat-handler.ts";
import type { HttpGuardOptions } from "../../src/server/http/http-guard.ts";
import type { RequestScopeOptions } from "./request-scoped-cluster.ts";

/** The chat routes of an `edgeWorker`. They are protected by `authorize`, not by `access`. */
export interface EdgeChatOptions extends ChatHandlerOptions {
  /** The `api` of `useChat`. Default: `/api/chat`. */
  readonly path?: string;
  /** The name of the agent in `graphs` that answers. Required if there are several. */
  readonly graph?: string;
}

/** Options for `edgeWorker`. */
export interface EdgeWorkerOptions extends RequestScopeOptions, Pick<HttpGuardOptions, "hosts"> {
  /**
   * Authenticates requests: `tokenAccess`, `jwtAccess` or a custom function. `open` lets anyone start and read runs, but still
   * rejects remote coordinators and `/maintenance` requests. Default: only `chat` and the probes are served.
   */
  readonly access?: Access | "open";
  /** Derives a run's context from the request headers. */
  readonly contextOf?: ContextOf;
  /** Origins allowed by CORS, such as `https://app.example`, or `*` for all. Default: same origin only. */
  readonly origins?: readonly string[] | "*";
  /** Serves the AI SDK's `useChat`, as `chatHandler` does. An answer continues after its client disconnects. */
  readonly chat?: EdgeChatOptions;
  /**
   * How long one round of maintenance may take, after which it cuts off the steps in flight. Keep it a few seconds below the
   * platform's limit. Default: 14 minutes for `scheduled`, and 280 seconds for `/maintenance`.
   */
  readonly maintenanceLimitMs?: number;
}

const optionNames: OptionNames<EdgeWorkerOptions> = {
  access: true,
  contextOf: true,
  origins: true,
  hosts: true,
  chat: true,
  maintenanceLimitMs: true,
  graphs: true,
  store: true,
  workers: true,
  transport: true,
  loadBalancing: true,
  region: true,
  trustRegion: true,
  zones: true,
  labels: true,
  name: true,
  slots: true,
  leaseMs: true,
  pinVersions: true,
  webhooks: true,
  ports: true,
};

const longestMaintenanceMs = 86_400_000;

/** Throws `InvalidArgument`, naming the option. */
export function checkEdgeWorkerOptions(options: EdgeWorkerOptions): void {
  checkNames("", options, optionNames);
  readAccessOption(options.access ?? "open");
  const { chat, trustRegion = false, region, maintenanceLimitMs } = options;
  if (maintenanceLimitMs !== undefined)
    checkCount("maintenanceLimitMs", maintenanceLimitMs, 1_000, longestMaintenanceMs);
  if (typeof trustRegion !== "boolean") throw invalid("trustRegion", "must be true or false");
  if (trustRegion && !region) throw invalid("trustRegion", "requires `region`");
  if (chat?.path !== undefined && !/^(\/[^/?#]+)+$/.test(chat.path))
    throw invalid("chat.path", 'must be a path such as "/api/chat", without a trailing slash');
}
