/** What a saver may rely on in its sessions. Behind a pooler in transaction mode, each statement may get another session. */
import type { PostgresSaverOptions } from "../options.ts";
import { isWorkerd } from "./workerd-socket.ts";

/** How long past the server's statement timeout the client waits before it treats the connection as lost. */
export const responseMarginMs = 1_000;
export const defaultStatementTimeoutMs = 2_000;
const poolerResponseTimeoutMs = 10_000;

export interface SessionMode {
  readonly isBehindPooler: boolean;
  readonly canListen: boolean;
  readonly prepare: boolean;
  /** Whether sessions get `plannerSettings` and `sessionDefaults`. */
  readonly hasPlannerSettings: boolean;
  /** The server-side statement timeout. With 0, the server's own timeouts apply. */
  readonly statementTimeoutMs: number;
  /** How long to wait for a response before dropping the connection. 0 disables the timeout. */
  readonly responseTimeoutMs: number;
}

/** `pooler` is undefined if neither the options nor the URL say. Prepared statements are then assumed to be off because of one. */
export function sessionMode(options: PostgresSaverOptions, pooler: boolean | undefined): SessionMode {
  const { sql, prepare = !pooler, statementTimeoutMs = pooler ? 0 : defaultStatementTimeoutMs } = options;
  const isBehindPooler = pooler || !prepare;
  const untimedMs = pooler ? poolerResponseTimeoutMs : 0;
  return {
    isBehindPooler,
    canListen: !(pooler ?? !prepare) && !isWorkerd(),
    prepare,
    hasPlannerSettings: !sql && !isBehindPooler,
    statementTimeoutMs,
    responseTimeoutMs: statementTimeoutMs > 0 ? statementTimeoutMs + responseMarginMs : untimedMs,
  };
}
