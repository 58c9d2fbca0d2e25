/** Serves an app's runs API, console, metrics and probes as a fetch handler. */

import { invalid } from "../../src/errors.ts";
import { checkObject } from "../../src/run/request/field-validators.ts";
import { toErrorResponse } from "../../src/server/http/error-response.ts";
import { checkRunsFetchOptions, type RunsFetchOptions } from "../cluster/server/runs-fetch-options.ts";
import { environment } from "../host/config/environment.ts";
import type { AppLifecycle } from "./app-lifecycle.ts";
import { createProbes } from "./app-probes.ts";

/** Options for `app.handler`. */
export interface AppHandlerOptions extends Omit<RunsFetchOptions, "access" | "console"> {
  /** Authenticates requests. Required if `NODE_ENV` is `production`. Default: every request has full access. */
  readonly access?: RunsFetchOptions["access"] | undefined;
  /** Serves the web console at `/console` under `basePath`. Default: true. */
  readonly console?: boolean;
}

type FetchHandler = (request: Request) => Promise<Response>;

export function createAppHandler(lifecycle: AppLifecycle, given: AppHandlerOptions): FetchHandler {
  checkObject("options", given);
  const { access, ...others } = given;
  const options = { console: true, ...others, ...(access && { access }) };
  checkRunsFetchOptions(options);
  const isUnprotected = !access && environment().NODE_ENV === "production";
  // A build or worker often lacks the secret from which `access` is made.
  if (isUnprotected && !lifecycle.isOnlyImported) throw missingAccessError();
  const answerProbe = createProbes(lifecycle, options.basePath);
  let serve: FetchHandler | undefined;
  return async (request) => {
    try {
      const probe = await answerProbe(request);
      if (probe) return probe;
      if (isUnprotected) throw missingAccessError();
      const connection = await lifecycle.open();
      serve ??= await connection.createHandler(options);
    } catch (thrown) {
      return toErrorResponse(thrown);
    }
    return await serve(request);
  };
}

function missingAccessError(): Error {
  return invalid(
    "access",
    'is required in production, because the handler can read and cancel every run; pass tokenAccess() or jwtAccess() from "agentmatic/cluster"',
  );
}
