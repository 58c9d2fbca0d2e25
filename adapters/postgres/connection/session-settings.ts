/** The server settings that each Postgres session gets when it connects. */

/**
 * Cached plans are often made while the tables are empty, when sequential scans look cheapest, so those are disabled;
 * every statement has an index. That inflates cost estimates, which would trigger the JIT. Generic plans avoid
 * replanning small batches (0.25 ms instead of 0.57 ms).
 */
export const plannerSettings = { enable_seqscan: "off", jit: "off", plan_cache_mode: "force_generic_plan" } as const;

/**
 * Restores the Postgres defaults over database and role settings. The first two are required, and the saver rejects
 * sessions without them. Stricter isolation only causes more serialization failures.
 */
const sessionDefaults = {
  bytea_output: "hex",
  array_nulls: "on",
  default_transaction_isolation: "read committed",
} as const;

export function sessionSettings(
  hasPlannerSettings: boolean,
  statementTimeoutMs: number,
): Record<string, string | number> {
  return {
    application_name: "agentmatic",
    ...(hasPlannerSettings ? { ...plannerSettings, ...sessionDefaults } : {}),
    ...serverTimeouts(statementTimeoutMs),
  };
}

/**
 * The timeout should be below the heartbeat timeout, so that a lock wait ends before its worker is declared dead (P19).
 */
function serverTimeouts(timeoutMs: number): Record<string, number> {
  return timeoutMs === 0 ? {} : { statement_timeout: timeoutMs, idle_in_transaction_session_timeout: timeoutMs };
}

/** Raises both timeouts until the end of the transaction. One that is off or already longer stays as it is. */
export function raiseLocalTimeoutsSql(timeoutMs: number): string {
  return `SELECT set_config(name, '${timeoutMs}', true) FROM unnest('{${Object.keys(serverTimeouts(timeoutMs))}}'::text[]) AS name
    WHERE current_setting(name)::interval BETWEEN '1 ms' AND '${timeoutMs} ms'`;
}
