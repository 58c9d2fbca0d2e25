/** Serves an app's runs API, console, metrics and probes as a fetch handler. */

import { readAccessOption } from "../../src/run/auth/grant.ts";
import { checkObject } from "../../src/run/request/field-validators.ts";
import { toErrorResponse } from "../../src/server/http/error-response.ts";
import { checkRunsFetchOptions, type RunsFetchOptions } from "../cluster/server/runs-fetch-options.ts";
import type { AppLifecycle } from "./app-lifecycle.ts";
import { createProbes } from "./app-probes.ts";

/** Options for `app.handler`. */
export interface AppHandlerOptions extends Omit<RunsFetchOptions, "access" | "console"> {
  /**
   * Authenticates requests: `tokenAccess`, `jwtAccess` or a custom function. `open` gives every request full access. It may be
   * undefined only in a process that just imports the app, such as a build or a worker.
   */
  readonly access: RunsFetchOptions["access"] | undefined;
  /** Serves the web console at `/console` under `basePath`. Default: true. */
  readonly console?: boolean;
}

type FetchHandler = (request: Request) => Promise<Response>;

export function createAppHandler(lifecycle: AppLifecycle, given: Partial<AppHandlerOptions> = {}): FetchHandler {
  checkObject("options", given);
  const options = { console: true, ...given };
  checkRunsFetchOptions(options);
  // A build or worker often lacks the secret from which `access` is made.
  if (!lifecycle.isOnlyImported) readAccessOption(options.access);
  const answerProbe = createProbes(lifecycle, options.basePath);
  let serve: FetchHandler | undefined;
  return async (request) => {
    try {
      const probe = await answerProbe(request);
      if (probe) return probe;
      const access = readAccessOption(options.access) ?? "open";
      const connection = await lifecycle.open();
      serve ??= await connection.createHandler({ ...options, access });
    } catch (thrown) {
      return toErrorResponse(thrown);
    }
    return await serve(request);
  };
}
