import { checkNames, type OptionNames } from "../../../src/errors.ts";
import type { Access } from "../../../src/run/auth/grant.ts";
import { checkBooleanOptions } from "../../../src/run/request/field-validators.ts";
import type { RunsAppOptions } from "../../../src/server/http/create-runs-app.ts";
import { createHttpGuard, type HttpGuardOptions } from "../../../src/server/http/http-guard.ts";
import { parseBasePath } from "../../../src/server/http/strip-base-path.ts";

export interface RunsFetchOptions extends HttpGuardOptions, Pick<RunsAppOptions, "contextOf"> {
  /** The path that the handler is served under, such as `/api/agents`. Default: the root. */
  readonly basePath?: string;
  /** Serves the web console at `/console` under `basePath`. Default: false. */
  readonly console?: boolean;
  /** Authenticates requests: `tokenAccess`, `jwtAccess` or a custom function. `open` gives every request full access. */
  readonly access: Access | "open";
}

const fetchNames: OptionNames<RunsFetchOptions> = {
  basePath: true,
  console: true,
  origins: true,
  hosts: true,
  access: true,
  contextOf: true,
};

/** Throws `InvalidArgument` for an invalid option other than `access`, before there is a coordinator. */
export function checkRunsFetchOptions(options: Omit<RunsFetchOptions, "access">): void {
  checkNames("", options, fetchNames);
  checkBooleanOptions(options, ["console"]);
  const { basePath, origins, hosts } = options;
  parseBasePath(basePath ?? "");
  createHttpGuard({ origins, hosts });
}
