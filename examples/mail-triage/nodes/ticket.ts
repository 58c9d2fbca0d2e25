import { createHash, randomUUID } from "node:crypto";
import { appendFileSync, linkSync, mkdirSync, readdirSync, readFileSync, unlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";

export interface Ticket {
  /** `T-` and ten hex digits, from the key. */
  readonly number: string;
  readonly unit: string;
  readonly subject: string;
  /** The unit's response deadline, in hours. */
  readonly dueHours: number;
}

export interface TicketRequest {
  readonly unit: string;
  readonly urgent: boolean;
  readonly subject: string;
}

/** The tool's call statistics. `effects` equals `keys` if each ticket was created exactly once. */
export interface TicketCount {
  readonly calls: number;
  readonly effects: number;
  readonly keys: number;
}

const DUE_HOURS: Record<string, number> = { support: 8, sales: 16, engineering: 40, finance: 24, hr: 40, legal: 80 };
const DUE_OTHERS = 40;
const URGENT_SHARE = 4;
const CALLS = "calls-";

/**
 * Opens exactly one ticket per idempotency key, even across concurrent processes. A task that is retried after a crash
 * has the same key and gets the existing ticket. This relies on `link()`, which is atomic and fails if the name exists.
 */
export function openTicket(folder: string, key: string, request: TicketRequest): Ticket {
  mkdirSync(folder, { recursive: true });
  const digest = createHash("sha256").update(key).digest("hex");
  const hours = DUE_HOURS[request.unit] ?? DUE_OTHERS;
  const ticket: Ticket = {
    number: `T-${digest.slice(0, 10)}`,
    unit: request.unit,
    subject: request.subject,
    dueHours: request.urgent ? hours / URGENT_SHARE : hours,
  };
  const path = join(folder, `${digest}.json`);
  const created = createOnce(path, JSON.stringify({ key, ...ticket }));
  appendFileSync(join(folder, `${CALLS}${process.pid}.jsonl`), `${JSON.stringify({ key, created })}\n`);
  if (created) return ticket;
  const { key: _, ...stored } = JSON.parse(readFileSync(path, "utf8")) as Ticket & { key: string };
  return stored;
}

function createOnce(path: string, content: string): boolean {
  const draft = `${path}.${randomUUID()}`;
  writeFileSync(draft, content);
  try {
    linkSync(draft, path);
    return true;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "EEXIST") return false;
    throw error;
  } finally {
    unlinkSync(draft);
  }
}

/** Counts the calls and tickets of all processes. A call that was killed before logging counts only as an effect. */
export function countTickets(folder: string): TicketCount {
  mkdirSync(folder, { recursive: true });
  const names = readdirSync(folder);
  const lines = names
    .filter((name) => name.startsWith(CALLS))
    .flatMap((name) => readFileSync(join(folder, name), "utf8").split("\n"))
    .filter((line) => line.endsWith("}"))
    .map((line) => JSON.parse(line) as { key: string; created: boolean });
  const created = lines.filter((line) => line.created);
  const stored = names.filter((name) => name.endsWith(".json")).length;
  const twice = created.length - new Set(created.map((line) => line.key)).size;
  return { calls: lines.length, effects: stored + twice, keys: stored };
}
