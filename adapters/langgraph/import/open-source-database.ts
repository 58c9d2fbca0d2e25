import { invalid } from "../../../src/errors.ts";
import { unquote } from "../../host/config/unquote-setting.ts";
import type { Source } from "./source-database-interface.ts";

/** Options for opening a LangGraph.js database to import from. */
export interface SourceOptions {
  /** The Postgres schema that holds LangGraph's tables. Default: `public`. */
  readonly schema?: string;
}

/**
 * Opens a LangGraph.js database read-only, from `postgres://…` or `sqlite:FILE`. The driver is loaded on demand.
 *
 * @throws `InvalidArgument` for any other URL (not quoted, since it may contain a password), `Unavailable` if the
 * database cannot be opened, or `FailedPrecondition` if it has no checkpoint tables.
 */
export async function openSource(given: string, options: SourceOptions = {}): Promise<Source> {
  const url = unquote(given);
  if (/^postgres(ql)?:\/\//i.test(url)) {
    const { PostgresSource } = await import("./postgres-source.ts");
    return await PostgresSource.open(url, options.schema ?? "public");
  }
  if (/^sqlite:/i.test(url)) {
    const { SqliteSource } = await import("./sqlite-source.ts");
    return await SqliteSource.open(url.slice("sqlite:".length));
  }
  throw invalid("from", "must be the URL of a LangGraph.js database: postgres://USER@HOST/DATABASE or sqlite:FILE");
}
