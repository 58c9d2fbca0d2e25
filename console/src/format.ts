export function formatDuration(ms: number): string {
  if (ms < 1) return "<1 ms";
  if (ms < 1_000) return `${Math.round(ms)} ms`;
  if (ms < 60_000) return `${(ms / 1_000).toFixed(ms < 10_000 ? 2 : 1)} s`;
  if (ms < 3_600_000) return `${(ms / 60_000).toFixed(1)} min`;
  return ms < 172_800_000 ? `${(ms / 3_600_000).toFixed(1)} h` : `${Math.round(ms / 86_400_000)} days`;
}

const timeFormat = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });

export function formatTime(ms: number | undefined): string {
  return ms ? timeFormat.format(ms) : "–";
}

/** The server's messages give times in UTC. A time that is part of an ID, as in `nightly@2027-…`, stays. */
export function withLocalTimes(message: string): string {
  return message.replace(/(?<=\s)\d{4}-\d\d-\d\dT[\d:.]+Z/g, (time) => formatTime(Date.parse(time)));
}

/** Returns the message of what the application's code threw, or else that of the run's error. */
export function summarizeError({ message, causes }: { message: string; causes: { message: string }[] }): string {
  return causes[0]?.message || withLocalTimes(message);
}

/** Returns "" if the server knows no name. */
export function formatAnswerer({ subject, user, caller }: { subject: string; user: string; caller: string }): string {
  return [...new Set([user, subject || caller])].filter(Boolean).join(" via ");
}

export function formatCount(count: number, noun: string): string {
  return `${count.toLocaleString()} ${noun}${count === 1 ? "" : "s"}`;
}

export function formatTokens(input: number, output: number): string {
  return input + output > 0 ? `${input.toLocaleString()} in, ${output.toLocaleString()} out` : "";
}

/** Prices name no currency, and one call often costs a fraction of a cent. */
export function formatCost(cost: number | undefined): string {
  if (!cost) return "";
  return cost.toLocaleString(
    undefined,
    cost < 1 ? { maximumSignificantDigits: 3 } : { minimumFractionDigits: 2, maximumFractionDigits: 2 },
  );
}

/** Keeps both ends, because generated IDs often share a prefix. */
export function shortId(id: string): string {
  return id.length > 24 ? `${id.slice(0, 10)}…${id.slice(-8)}` : id;
}

const maxPreviewChars = 200;

/** One short line for a list. */
export function formatPreview(text: string): string {
  const line = text.slice(0, maxPreviewChars).replace(/\s+/g, " ").trim();
  return text.length > maxPreviewChars ? `${line}…` : line;
}

export function sumOf<T>(items: readonly T[], read: (item: T) => number): number {
  return items.reduce((sum, item) => sum + read(item), 0);
}
