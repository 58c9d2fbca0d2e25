/** Decides who may call the two APIs that `serve` and `dev` put on one port. */

import type { ServeRunsOptions } from "../../adapters/cluster/mod.ts";
import type { LangGraphFetchOptions } from "../../adapters/cluster/server/langgraph-fetch-handler.ts";
import { isLoopback, parseAddress } from "../../adapters/host/network/address.ts";
import { AgentmaticError } from "../../src/errors.ts";
import type { Access } from "../../src/run/auth/grant.ts";
import type { ProjectConfig } from "../langgraph-json/project-config.ts";

export interface AccessSettings {
  readonly listen: string;
  /** The address of `--langgraph-listen`. The API follows the rules of whichever address is more exposed. */
  readonly rootListen?: string | undefined;
  readonly config:
    | (Pick<ProjectConfig, "auth" | "cors" | "disabledRoutes"> & Partial<Pick<ProjectConfig, "app">>)
    | undefined;
  /** Tokens or JWTs. */
  readonly access?: Access | undefined;
  readonly requiresClientCertificate?: boolean;
  readonly allowUnauthenticated?: boolean | undefined;
  readonly origins?: readonly string[] | undefined;
}

export interface AccessPolicy {
  readonly runsApi: Pick<ServeRunsOptions, "access" | "hosts" | "origins">;
  readonly langGraphApi: Pick<LangGraphFetchOptions, "access" | "hosts" | "origins" | "cors">;
}

/** Lets a front end's development server on this machine call the API without configuration. */
const loopbackCors = { allow_origin_regex: String.raw`^https?://(localhost|127\.0\.0\.1|\[::1\])(:\d+)?$` };

/** @throws `FailedPrecondition` if other machines could call the server without authentication. */
export function accessPolicy(settings: AccessSettings): AccessPolicy {
  const { listen, rootListen, config, access, origins } = settings;
  if (rootListen && !isLocalAddress(rootListen)) {
    const main = { ...settings, rootListen: undefined };
    return { ...accessPolicy(main), langGraphApi: accessPolicy({ ...main, listen: rootListen }).langGraphApi };
  }
  const isLocal = isLocalAddress(listen);
  const isLocalOnly = !mayListenPublicly(settings);
  if (isLocalOnly && !isLocal) {
    throw new AgentmaticError(
      "FailedPrecondition",
      `${listen} is reachable from other machines and has no authentication. Set --tokens, --jwt-keys, --tls-ca or ` +
        "auth in langgraph.json. If a proxy authenticates every request, pass --allow-unauthenticated.",
    );
  }
  const hostCheck = isLocalOnly && { hosts: "loopback" as const };
  // The runs API does not apply langgraph.json's rules, so leaving it open would be a way around them.
  const hasProjectRules =
    config !== undefined && (config.auth !== undefined || config.app !== undefined || config.disabledRoutes.length > 0);
  const runsAccess = access ?? (hasProjectRules ? rejectEveryone : settings.allowUnauthenticated && "open");
  const defaultCors = origins ? { origins } : isLocal && { cors: loopbackCors };
  return {
    runsApi: { ...hostCheck, origins, ...(runsAccess && { access: runsAccess }) },
    // The project's users have its credentials, and not the operators' tokens.
    langGraphApi: {
      ...hostCheck,
      ...(!config?.cors && defaultCors),
      ...(!config?.auth && { access: access ?? "open" }),
    },
  };
}

export function mayListenPublicly(settings: Omit<AccessSettings, "listen">): boolean {
  const { access, config, requiresClientCertificate, allowUnauthenticated } = settings;
  return Boolean(access || config?.auth || requiresClientCertificate || allowUnauthenticated);
}

export function isLocalAddress(listen: string): boolean {
  return isLoopback(parseAddress("listen", listen).host);
}

function rejectEveryone(): never {
  throw new AgentmaticError(
    "Unauthenticated",
    "The LangGraph API is under /langgraph. Other routes are closed unless the server has --tokens or --jwt-keys.",
  );
}
