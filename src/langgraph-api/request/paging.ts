/** LangGraph's `limit`, `offset`, `sort_by` and `select`, on top of cursors. */
import { AgentmaticError } from "../../errors.ts";
import type { RequestFields } from "./request-fields.ts";

/** The most records that one request reads to sort, count or filter them. */
const maxScanned = 10_000;
const maxSortedChars = 32_000_000;

export interface Page {
  readonly limit: number;
  readonly offset: number;
}

export function readPage(fields: RequestFields, defaultLimit = 10): Page {
  return { limit: fields.integer("limit", 1, 1_000) ?? defaultLimit, offset: fields.integer("offset") ?? 0 };
}

/** Yields the items of all pages. Throws `FailedPrecondition` after `maxScanned` items. */
export async function* scanPages<T>(
  read: (after: string | undefined) => Promise<readonly [items: readonly T[], next: string | undefined]>,
): AsyncGenerator<T, void> {
  let after: string | undefined;
  for (let scanned = 0; scanned < maxScanned; ) {
    const [items, next] = await read(after);
    yield* items;
    if (next === undefined) return;
    scanned += items.length;
    after = next;
  }
  throw tooManyRecords();
}

export async function take<T>(items: AsyncIterable<T>, count: number = Number.POSITIVE_INFINITY): Promise<T[]> {
  const taken: T[] = [];
  for await (const item of items) if (taken.push(item) >= count) break;
  return taken;
}

/** Sorts by a text field, by default newest first, and returns the requested page. */
export function sortAndSlice<T extends object>(items: readonly T[], fields: RequestFields): T[] {
  const { limit, offset } = readPage(fields);
  const key = (fields.string("sort_by") ?? "created_at") as keyof T;
  const direction = fields.oneOf("sort_order", ["asc", "desc"]) === "asc" ? 1 : -1;
  return items.toSorted((a, b) => direction * compare(a[key], b[key])).slice(offset, offset + limit);
}

/** `found` is the number of matches known, which tells the client whether there is another page. */
export function pageResponse(page: readonly object[], found: number, fields: RequestFields): Response {
  return jsonPage(
    page.map((item) => serializeSelected(item, fields)),
    found,
    fields,
  );
}

/** Sorts and pages large records. It holds them as text, which takes a twentieth of the memory in the worst case. */
export async function sortedPageResponse(matches: AsyncIterable<object>, fields: RequestFields): Promise<Response> {
  const { limit, offset } = readPage(fields);
  const sortKey = fields.string("sort_by") ?? "created_at";
  const direction = fields.oneOf("sort_order", ["asc", "desc"]) === "asc" ? 1 : -1;
  const best: { readonly rank: string | number; readonly json: string }[] = [];
  let [found, chars] = [0, 0];
  for await (const match of matches) {
    if (++found > maxScanned) throw tooManyRecords();
    const value: unknown = Reflect.get(match, sortKey);
    const rank = typeof value === "string" || typeof value === "number" ? value : "";
    const json = serializeSelected(match, fields);
    best.splice(best.findLastIndex((kept) => direction * compare(kept.rank, rank) <= 0) + 1, 0, { rank, json });
    chars += json.length - (best.length > offset + limit ? best.pop()!.json.length : 0);
    if (chars > maxSortedChars) {
      const text = `The records up to this page exceed ${maxSortedChars} characters. Lower the limit, select fewer fields or add a filter.`;
      throw new AgentmaticError("FailedPrecondition", text);
    }
  }
  return jsonPage(
    best.slice(offset).map(({ json }) => json),
    found,
    fields,
  );
}

export async function countMatches(matches: AsyncIterable<unknown>): Promise<number> {
  let found = 0;
  for await (const _match of matches) if (++found > maxScanned) throw tooManyRecords();
  return found;
}

function serializeSelected(item: object, fields: RequestFields): string {
  const selected = fields.strings("select")?.concat("extracted");
  return JSON.stringify(
    selected ? Object.fromEntries(Object.entries(item).filter(([key]) => selected.includes(key))) : item,
  );
}

function jsonPage(page: readonly string[], found: number, fields: RequestFields): Response {
  const next = readPage(fields).offset + page.length;
  const headers = { "content-type": "application/json", ...(next < found && { "x-pagination-next": String(next) }) };
  return new Response(`[${page.join()}]`, { headers });
}

function compare<T>(a: T, b: T): number {
  return Number(a > b) - Number(a < b);
}

function tooManyRecords(): AgentmaticError {
  const text = `The request reads more than ${maxScanned} records. Add a metadata or status filter.`;
  return new AgentmaticError("FailedPrecondition", text);
}
