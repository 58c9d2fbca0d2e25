/**
 * Sorts, counts and pages threads in a SQL database, in two statements. As in `SqlSearchIndex`, the first finds the most
 * selective filter. The second sorts its matches if they are few, and otherwise reads indexes in the requested order.
 */

import type { ThreadOrder, ThreadRange } from "../../../src/run/api/thread-listing.ts";
import { type ThreadStatus, threadStatuses } from "../../../src/run/api/thread-search-and-store-api.ts";
import { isChildThreadSql } from "../../../src/run/child-ids.ts";
import { zoned } from "../../../src/run/ids.ts";
import { importGraph, invokeGraph } from "../../../src/run/lifecycle/claim-only-runs.ts";
import { langgraphPrefix } from "../../../src/run/store/langgraph-thread-ids.ts";
import type { ListedHit, ThreadFilter, ThreadLister } from "../../../src/storage/checkpoint/search-index-interface.ts";
import {
  allOf,
  currentRunOf,
  inTenantRange,
  isNoCompanion,
  runStatusesOf,
  threadCreatedAt,
  threadStatusOf,
} from "./sql-conditions.ts";
import type { SearchDialect, SearchParameters } from "./sql-dialect-interface.ts";

/** The search for the oldest updates first considers this many records beyond the page. */
const extraOldestRecords = 200;
/** Each number of terms needs its own prepared statement, so only the first few are considered as the source. */
const maxProbedTerms = 4;

/** Selects a superset of the matching IDs, possibly with duplicates. */
interface Source {
  readonly sql: string;
  readonly isSmall: boolean;
}

export class SqlThreadLister implements ThreadLister {
  /** A filter with fewer matches than this has them sorted. */
  maxCandidates = 5_000;
  readonly #sql: SearchDialect;
  readonly #zone: () => Promise<string>;

  constructor(dialect: SearchDialect, zone: () => Promise<string>) {
    this.#sql = dialect;
    this.#zone = zone;
  }

  async list(filter: ThreadFilter, { order, offset, limit }: ThreadRange): Promise<ListedHit[]> {
    const { spec, run, thread } = this.#sql;
    const parameters = { ...(await this.#parameters(filter)), offset, limit, end: offset + limit };
    const source = await this.#smallestSource(filter, parameters);
    const ids = !source.isSmall
      ? this.#leadingThreads(filter, order)
      : `SELECT x.id FROM (SELECT DISTINCT id FROM (${source.sql}) u LIMIT (SELECT @unlimited)) x WHERE ${this.#matchesOne(filter)}`;
    const keys = this.#sortKeys("x.id");
    const page = `SELECT x.id, ${keys[order.by]} AS sort_key FROM (${ids}) x ${orderBy(order)} LIMIT @limit OFFSET @offset`;
    const heads = `SELECT count(*) FROM (${thread.all}) h WHERE h.id IN (x.id, @companionPrefix || substr(x.id, length(@zonePrefix) + 1))`;
    const statement = `SELECT x.id, ${keys.createdAt} AS created_at, ${keys.updatedAt} AS updated_at, ${keys.status} AS status,
      ${thread.lastRun("x.id")} AS last_run, ${run.lookup(thread.lastRun("x.id"), spec.graph)} AS graph, (${heads}) AS heads
      FROM (${page}) x ${orderBy(order)}`;
    return (await this.#sql.query(statement, parameters)).map((row) => this.#toHit(row));
  }

  async count(filter: ThreadFilter): Promise<number> {
    const { record, thread } = this.#sql;
    const parameters = await this.#parameters(filter);
    const source = await this.#smallestSource(filter, parameters);
    // Set operations are cheaper than a lookup for each of very many threads.
    const selectsByTerms = hasTerms(filter) && !source.isSmall;
    const sql = selectsByTerms
      ? filter.termSets.map((_, index) => record.byAllTerms(`@terms${index}`)).join(" UNION ALL ")
      : source.sql;
    const matches = this.#matches(selectsByTerms ? { ...filter, termSets: [[]] } : filter);
    const withoutExcluded = (ids: string) => `SELECT id FROM (${ids}) u EXCEPT ${record.byAnyTerm("@excludedTerms")}`;
    const recorded = inScope(record.all, filter);
    // A deleted thread keeps its row, but has neither a record nor a run.
    const unrecorded = `SELECT u.id FROM (${inScope(thread.all, filter)} EXCEPT ${recorded}) u WHERE ${thread.firstRun("u.id")} IS NOT NULL`;
    const ids =
      sql === this.#allThreads(filter) ? `${withoutExcluded(recorded)} UNION ALL ${unrecorded}` : withoutExcluded(sql);
    const [row] = await this.#sql.query(`SELECT count(*) FROM (${ids}) x WHERE ${matches}`, parameters);
    return Number(row![0]);
  }

  async outdated(after: string, limit: number): Promise<string[]> {
    await this.#zone();
    const statement = `SELECT id FROM (${this.#sql.record.outdated}) x WHERE id > @after ORDER BY id LIMIT @limit`;
    return (await this.#sql.query(statement, { after, limit })).flat().map(String);
  }

  async #smallestSource(filter: ThreadFilter, parameters: SearchParameters): Promise<Source> {
    const { record, thread } = this.#sql;
    const options = probedTerms(filter).map((_, index) => record.byAnyTerm(`@term${index}`));
    if (filter.statuses && !filter.statuses.includes("idle")) options.push(thread.byRunStatus("@runStatuses"));
    if (options.length === 0 || filter.tenantPrefix !== undefined) options.push(this.#allThreads(filter));
    const counts = options.map(
      (sql, index) => `(SELECT count(*) FROM (SELECT 1 FROM (${sql}) o LIMIT ${this.maxCandidates}) n) AS n${index}`,
    );
    const [row] = await this.#sql.query(`SELECT ${counts.join()}`, parameters);
    const { sql, size } = options
      .map((sql, index) => ({ sql, size: Number(row![index]) }))
      .reduce((a, b) => (b.size < a.size ? b : a));
    return { sql, isSmall: size < this.maxCandidates };
  }

  #allThreads(filter: ThreadFilter): string {
    return `${inScope(this.#sql.record.all, filter)} UNION ALL ${inScope(this.#sql.thread.all, filter)}`;
  }

  /** Selects a superset of the first `@end` matches. */
  #leadingThreads(filter: ThreadFilter, order: ThreadOrder): string {
    if (order.by === "id") return this.#leadingById(filter, order);
    if (order.by === "status") return this.#leadingByStatus(filter, order);
    if (order.by === "updatedAt" && order.isAscending) return this.#leastRecentlyUpdated(filter, order);
    return this.#leadingByTime(filter, order);
  }

  #leadingById(filter: ThreadFilter, order: ThreadOrder, condition?: string): string {
    const { record, thread } = this.#sql;
    return (hasTerms(filter) ? [record.all] : [record.all, thread.all])
      .map(
        (ids) =>
          `SELECT id FROM (${this.#inOrder(withKey(inScope(ids, filter), "id"), filter, order, condition)} LIMIT @end) l`,
      )
      .join(" UNION ");
  }

  /** Reads one status after another until the page is full. Most threads are idle, and the rest are found by their runs. */
  #leadingByStatus(filter: ThreadFilter, order: ThreadOrder): string {
    const statuses = [...new Set(filter.statuses ?? threadStatuses)].sort();
    const parts = (order.isAscending ? statuses : statuses.reverse()).map((status) => {
      const hasStatus = `${threadStatusOf(this.#sql, "x.id")} = '${status}'`;
      const ids =
        status === "idle"
          ? this.#leadingById(filter, order, hasStatus)
          : `SELECT DISTINCT id FROM (${this.#sql.thread.byRunStatus(`@${status}`)}) u`;
      return `SELECT id FROM (${this.#inOrder(withKey(ids, "id"), filter, order, hasStatus)} LIMIT @end) l`;
    });
    return `${parts.join(" UNION ALL ")} LIMIT @end`;
  }

  /**
   * A thread's position comes from its record or from one of its runs, so this takes `@end` from each. Runs beyond the last
   * of those records cannot be needed.
   */
  #leadingByTime(filter: ThreadFilter, order: ThreadOrder): string {
    const { record, thread } = this.#sql;
    const isByUpdate = order.by === "updatedAt";
    const source = isByUpdate ? withKey(record.byUpdate, "updated_at") : withKey(record.all, "created_at");
    const records = `${this.#inOrder(source, filter, order)} LIMIT @end`;
    if (!isByUpdate && hasTerms(filter)) return records;
    const setsPosition = `${record.createdAt("x.id")} IS NULL AND x.run_id = ${thread.firstRun("x.id")}`;
    const runs = isByUpdate
      ? `${this.#leadingByRun(filter, order, `x.run_id = ${thread.lastRun("x.id")}`)}
        UNION ${this.#leadingByWakeUp(filter, order, `x.run_id = ${currentRunOf(this.#sql, "x.id")}`)}`
      : this.#leadingByRun(filter, order, setsPosition);
    return `WITH records AS MATERIALIZED (${records}) SELECT id FROM records UNION ${runs}`;
  }

  /**
   * A thread was updated no earlier than its record. The real update times of the oldest records therefore give a time
   * after which no record can be on the page.
   */
  #leastRecentlyUpdated(filter: ThreadFilter, order: ThreadOrder): string {
    const { record, thread } = this.#sql;
    const source = withKey(record.byUpdate, "updated_at");
    const oldest = `${this.#inOrder(source, filter, order)} LIMIT @end + ${extraOldestRecords}`;
    const records = `SELECT x.id, ${this.#sortKeys("x.id").updatedAt} AS sort_key FROM (${oldest}) x ${orderBy(order)} LIMIT @end`;
    const recorded = this.#inOrder(`${source} WHERE ${isWithinRecords("updated_at", order)}`, filter, order);
    const setsPosition = `${record.createdAt("x.id")} IS NULL AND x.sort_key = ${this.#sortKeys("x.id").updatedAt}`;
    const unrecorded = hasTerms(filter)
      ? ""
      : `UNION ${this.#leadingByRun(filter, order, `${setsPosition} AND x.run_id = ${thread.lastRun("x.id")}`)}
        UNION ${this.#leadingByWakeUp(filter, order, setsPosition)}`;
    return `WITH records AS MATERIALIZED (${records}) SELECT id FROM (${recorded}) l ${unrecorded}`;
  }

  /** Selects the threads of the first `@end` runs that meet the condition. */
  #leadingByRun(filter: ThreadFilter, order: ThreadOrder, condition: string): string {
    const { run, spec } = this.#sql;
    const inTenant = filter.tenantPrefix !== undefined && `${spec.tenantPrefix} = @tenantPrefix`;
    const time = inTenant ? spec.groupedCreatedAt : spec.createdAt;
    const runs = `SELECT ${run.lookup("m.run_id", run.threadId)} AS id, m.run_id, m.sort_key FROM (
      SELECT ${spec.runId} AS run_id, ${time} AS sort_key FROM ${spec.table} WHERE ${allOf(inTenant, isWithinRecords(time, order))}) m`;
    return `SELECT id FROM (${this.#inOrder(runs, filter, order, condition)} LIMIT @end) l`;
  }

  /** Like `#leadingByRun`, by the time of each run's latest wake-up. */
  #leadingByWakeUp(filter: ThreadFilter, order: ThreadOrder, condition: string): string {
    const { run, row } = this.#sql;
    const time = row.wokenAt("w");
    const runs = `SELECT ${run.lookup("m.run_id", run.threadId)} AS id, m.run_id, m.sort_key FROM (
      SELECT ${row.id("w")} AS run_id, ${time} AS sort_key FROM ${row.table} w WHERE ${time} IS NOT NULL AND ${isWithinRecords(time, order)}) m`;
    return `SELECT id FROM (${this.#inOrder(runs, filter, order, condition)} LIMIT @end) l`;
  }

  /** Selects a source's matches by their `sort_key`, testing only as many rows as are read. */
  #inOrder(source: string, filter: ThreadFilter, order: ThreadOrder, condition?: string): string {
    return `SELECT x.id, x.sort_key FROM (SELECT * FROM (${source}) o ${orderBy(order)} LIMIT (SELECT @unlimited)) x
      WHERE ${allOf(condition, this.#matchesOne(filter))}`;
  }

  #sortKeys(id: string): Record<ThreadOrder["by"], string> {
    const { record, run, row, spec, thread, greatest } = this.#sql;
    const lastRunAt = run.lookup(thread.lastRun(id), spec.createdAt);
    const wokenAt = run.lookup(currentRunOf(this.#sql, id), row.wokenAt("r"));
    return {
      id,
      createdAt: threadCreatedAt(this.#sql, id),
      updatedAt: `${greatest}(coalesce(${record.updatedAt(id)}, 0), coalesce(${lastRunAt}, 0), coalesce(${wokenAt}, 0))`,
      status: threadStatusOf(this.#sql, id),
    };
  }

  /** Tests the thread `x`, which may be deleted or excluded. */
  #matchesOne(filter: ThreadFilter): string {
    return allOf(
      this.#matches(filter),
      `(${this.#sql.record.hasAnyTerm("x.id", "@excludedTerms")}) IS NOT TRUE`,
      !hasTerms(filter) && `${threadCreatedAt(this.#sql, "x.id")} IS NOT NULL`,
    );
  }

  #matches(filter: ThreadFilter): string {
    const { record, isIn } = this.#sql;
    const name = "substr(x.id, length(@idPrefix) + 1)";
    return allOf(
      isNoCompanion("x.id"),
      filter.tenantPrefix !== undefined && inTenantRange("x.id"),
      `NOT ${isChildThreadSql("x.id")}`,
      filter.plainIdsOnly && `${name} NOT LIKE '%/%' AND ${name} NOT LIKE '%::%'`,
      hasTerms(filter) &&
        `(${filter.termSets.map((_, index) => record.hasTerms("x.id", `@terms${index}`)).join(" OR ")})`,
      filter.statuses && isIn(threadStatusOf(this.#sql, "x.id"), "@statuses"),
    );
  }

  async #parameters(filter: ThreadFilter): Promise<SearchParameters> {
    const { termSets, excludedTerms, statuses, tenantPrefix } = filter;
    const zonePrefix = zoned(await this.#zone(), "");
    return {
      ...Object.fromEntries(termSets.map((terms, index) => [`terms${index}`, terms])),
      ...Object.fromEntries(probedTerms(filter).map((variants, index) => [`term${index}`, variants])),
      ...runStatusesOf,
      excludedTerms,
      statuses,
      runStatuses: statuses?.flatMap((status) => runStatusesOf[status]),
      zonePrefix,
      idPrefix: tenantPrefix ?? zonePrefix,
      companionPrefix: zonePrefix + langgraphPrefix,
      tenantPrefix,
      tenantEnd: tenantPrefix?.replace(/\/$/, "0"),
      unlimited: Number.MAX_SAFE_INTEGER,
    };
  }

  #toHit([id, createdAt, updatedAt, status, lastRunId, graph, heads]: readonly unknown[]): ListedHit {
    const name = graph === null ? undefined : this.#sql.spec.graphName(graph);
    return {
      id: String(id),
      createdAtMs: Number(createdAt),
      updatedAtMs: Number(updatedAt),
      status: status as ThreadStatus,
      lastRunId: (lastRunId as string | null) ?? undefined,
      graph: name === importGraph.name || name === invokeGraph.name ? undefined : name,
      isEmpty: Number(heads) === 0,
    };
  }
}

function withKey(source: string, key: string): string {
  return `SELECT id, ${key} AS sort_key FROM (${source}) m`;
}

/** Tests that a time is not beyond the table `records`, if that fills the page. */
function isWithinRecords(time: string, { isAscending }: ThreadOrder): string {
  const [operator, last, unbounded] = isAscending ? ["<=", "max", "@unlimited"] : [">=", "min", "0"];
  return `${time} ${operator} (SELECT CASE WHEN count(*) = @end THEN ${last}(sort_key) ELSE ${unbounded} END FROM records)`;
}

function orderBy({ isAscending }: ThreadOrder): string {
  return isAscending ? "ORDER BY sort_key, id" : "ORDER BY sort_key DESC, id DESC";
}

function inScope(ids: string, { tenantPrefix }: ThreadFilter): string {
  return `SELECT id FROM (${ids}) m WHERE ${tenantPrefix === undefined ? isNoCompanion("id") : inTenantRange("id")}`;
}

function hasTerms({ termSets }: ThreadFilter): boolean {
  return termSets[0]!.length > 0;
}

/** Returns each of the first terms as it is stored under every key. */
function probedTerms({ termSets }: ThreadFilter): string[][] {
  return termSets[0]!.slice(0, maxProbedTerms).map((_, index) => termSets.map((terms) => terms[index]!));
}
