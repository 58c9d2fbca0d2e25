/**
 * Reads whose result can be large. The statement timeout includes the transfer, and must stay short so that no write holds a lock
 * for long (P19). Such a read therefore returns only its size if that is large, and is then repeated with a longer timeout.
 */
import { AgentmaticError } from "../../../src/errors.ts";
import { type Logger, silentLogger } from "../../../src/ports.ts";
import { processWarningLogger } from "../../host/logging/process-warning-logger.ts";
import type { Parameter, RetryingClient } from "../connection/retrying-client.ts";
import { bytesPerTimeout, type ResultSize } from "../sql/result-size.ts";
import type { Row } from "../sql/rows.ts";

export class LargeReads {
  readonly #client: Pick<RetryingClient, "run">;
  readonly #logger: Logger;
  readonly #guarded: Map<string, string> = new Map();

  constructor(client: Pick<RetryingClient, "run">, logger: Logger) {
    this.#client = client;
    this.#logger = logger === silentLogger ? processWarningLogger : logger;
  }

  /** Takes one round trip if the result is small. Throws `DeadlineExceeded` if a large one does not arrive in time. */
  async read(statement: string, parameters: readonly Parameter[], size: ResultSize): Promise<readonly Row[]> {
    if (!this.#guarded.has(statement)) this.#guarded.set(statement, withSizeGuard(statement, size));
    const rows = await this.#client.run(this.#guarded.get(statement)!, parameters);
    const [largeBytes = null, runId] = rows[0] ?? [];
    if (largeBytes === null) return rows.map((row) => row.slice(2));
    const bytes = Number(largeBytes);
    try {
      return await this.#client.run(statement, parameters, { timeoutFactor: Math.ceil(bytes / bytesPerTimeout) });
    } catch (cause) {
      if (!AgentmaticError.is(cause, "DeadlineExceeded")) throw cause;
      const text =
        "A large read from Postgres timed out. Raise statementTimeoutMs, or keep large values in object storage and return their keys.";
      this.#logger.log("warn", text, { runId: runId ?? undefined, bytes });
      throw new AgentmaticError("DeadlineExceeded", text, { details: { reason: "large-read", bytes }, cause });
    }
  }
}

/** Adds two leading columns. For a large result they are its size and run ID, in one row without data. */
function withSizeGuard(statement: string, { rowBytes, runId }: ResultSize): string {
  return `WITH found AS MATERIALIZED (${statement}) SELECT * FROM (
      SELECT CASE WHEN sum(${rowBytes}) > ${bytesPerTimeout} THEN sum(${rowBytes}) END AS large_bytes,
        CASE WHEN sum(${rowBytes}) > ${bytesPerTimeout} THEN ${runId} END AS large_run FROM found HAVING count(*) > 0
    ) size LEFT JOIN found ON size.large_bytes IS NULL`;
}
