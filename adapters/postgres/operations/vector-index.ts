/** Finds or builds the HNSW index for embeddings of one length. */
import { AgentmaticError } from "../../../src/errors.ts";
import { type Logger, silentLogger } from "../../../src/ports.ts";
import { processWarningLogger } from "../../host/logging/process-warning-logger.ts";
import type { RetryingClient } from "../connection/retrying-client.ts";
import { type VectorSpace, vectorIndexes } from "../sql/nearest.ts";
import { buildIndexesConcurrently, listValidIndexes, rebuildStatements } from "./concurrent-index-build.ts";

export interface VectorIndexOptions {
  readonly client: RetryingClient;
  /** The unquoted name of the schema. */
  readonly name: string;
  readonly logger: Logger;
}

const buildRetryMs = 10 * 60 * 1000;
const buildSettings = [
  "SET statement_timeout = '12h'",
  // A parallel build takes several cores, and more shared memory than a container has by default.
  "SET max_parallel_maintenance_workers = 0",
];

export class VectorIndex {
  readonly #options: VectorIndexOptions;
  readonly #indexes: Readonly<Record<string, string>>;
  #exists: boolean | undefined;
  #nextBuildAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: VectorIndexOptions, space: VectorSpace) {
    this.#options = options;
    this.#indexes = vectorIndexes(space);
  }

  /** Asks the server once, and again after `forget`. */
  async exists(): Promise<boolean> {
    if (this.#exists !== undefined) return this.#exists;
    const valid = await listValidIndexes(this.#options.client, this.#options.name);
    this.#exists = Object.keys(this.#indexes).every((index) => valid.includes(index));
    return this.#exists;
  }

  forget(): void {
    this.#exists = undefined;
  }

  /** Starts a build, unless the index exists or another process is building it. Neither reads nor writes wait for it. */
  async requestBuild(): Promise<void> {
    const { clock } = this.#options.client;
    this.forget();
    if ((await this.exists()) || clock.monotonicMs() < this.#nextBuildAtMs) return;
    this.#nextBuildAtMs = clock.monotonicMs() + buildRetryMs;
    void this.#build().finally(() => this.forget());
  }

  async #build(): Promise<void> {
    const { client, name, logger } = this.#options;
    // A pooler would hand the session's lock and settings to other clients.
    if (client.mode.isBehindPooler) return this.#askOperator("a pooler cannot hold the session");
    logger.log("info", "Building a vector index in the background, because a semantic search covered many items");
    try {
      await buildIndexesConcurrently(client, name, this.#indexes, buildSettings);
    } catch (thrown) {
      const { details, message } = AgentmaticError.from(thrown);
      // Other errors mean that the connection has closed. The server then continues the build, or a later search repeats it.
      if (details.sqlstate !== undefined) this.#askOperator(message);
    }
  }

  #askOperator(reason: string): void {
    const sql = Object.entries(this.#indexes)
      .flatMap(([index, on]) => rebuildStatements(this.#options.name, index, on))
      .map((statement) => `${statement.replace(/\s+/g, " ")};`)
      .join(" ");
    const message =
      "Could not build the vector index that a large semantic search needs. Run these statements one by one as the owner of the tables, without a statement timeout.";
    const { logger } = this.#options;
    (logger === silentLogger ? processWarningLogger : logger).log("warn", message, { reason, sql });
  }
}
