/** Keeps a line of an env file from silently replacing a setting that protects data. */
import type { Env } from "../../adapters/host/config/environment.ts";
import { AgentmaticError } from "../../src/errors.ts";

export interface Assignment {
  readonly name: string;
  readonly value: string;
  /** The file and the line. */
  readonly location: string;
}

/** The settings of residency, region, encryption and tokens, which must have the same value in all files. */
const singleValued =
  /^AGENTMATIC_(RESIDENCY|ZONES|OUTBOUND_GUARD|\w*REGIONS?|ENCRYPTION_KEYS|AUDIT_KEY|TOKENS?|TOKEN_FILE)$/;
/** A later file may give these another value, such as one process's certificate, but may not turn them off. */
const replaceable =
  /^AGENTMATIC_(TLS_\w+|ETCD_(CA|CERT|KEY)|OIDC_(ISSUER|CLAIMS)|MEMORY_SCOPE|TELEMETRY_\w+|WEBHOOK_\w+)$/;

/** Takes the assignments in the order in which they apply. Throws `InvalidArgument` with both locations, but neither value. */
export function checkForConflicts(assignments: readonly Assignment[]): void {
  const latest = new Map<string, Assignment>();
  for (const assignment of assignments) {
    const { name, value, location } = assignment;
    const earlier = latest.get(name);
    latest.set(name, assignment);
    if (!earlier || earlier.value.trim() === value.trim()) continue;
    if (!singleValued.test(name) && !turnsOffProtection(name, earlier.value, value)) continue;
    const problem = value.trim() === "" ? "is empty here, but has a value" : "has a different value";
    const message = `${location}: ${name} ${problem} in ${earlier.location}; remove one of the two`;
    throw new AgentmaticError("InvalidArgument", message, { details: { field: name } });
  }
}

/** Throws `InvalidArgument`. An empty variable is rarely meant, since Compose and CI systems pass one for each value that they lack. */
export function checkForBlankOverrides(assignments: readonly Assignment[], env: Env): void {
  for (const { name, value, location } of assignments) {
    if (!turnsOffProtection(name, value, env[name] ?? value)) continue;
    const message = `${location}: ${name} has a value here, but the environment overrides it with an empty one; unset that variable, or remove the setting from the file`;
    throw new AgentmaticError("InvalidArgument", message, { details: { field: name } });
  }
}

/** A blank value counts as unset. */
function turnsOffProtection(name: string, from: string, to: string): boolean {
  return (singleValued.test(name) || replaceable.test(name)) && from.trim() !== "" && to.trim() === "";
}
