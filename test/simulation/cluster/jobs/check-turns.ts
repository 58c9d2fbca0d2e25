/** Checks a whole history against the rules of keys and limits. */
import { keyedKinds } from "./generate-jobs.ts";
import { attachedAncestors, limits, type ModelRun, precedes, type Span, sharesKey } from "./model-run.ts";

type Report = (run: ModelRun, text: string) => void;

export function checkTurns(runs: readonly ModelRun[], report: Report): void {
  const spans = runs.flatMap((run) => run.spans);
  for (const span of spans) {
    checkLimit(span, spans, report);
    if (!keyedKinds.includes(span.run.job.kind)) continue;
    const earlier = spans.filter((other) => sharesKey(span.run, other.run) && other.firstMs <= span.firstMs);
    for (const other of earlier)
      if (other.lastMs > span.firstMs) report(span.run, `began before ${other.run.job.id} had ended`);
    checkOrder(span, earlier, report);
  }
}

/** The permits of its ancestors do not count against a child. */
function checkLimit(span: Span, spans: readonly Span[], report: Report): void {
  const limit = limitOf(span);
  if (!limit) return;
  const ancestors = attachedAncestors(span.run);
  const holders = spans
    .filter((other) => limitOf(other)?.line === limit.line && !ancestors.includes(other.run))
    .filter((other) => other.firstMs <= span.firstMs && span.firstMs <= other.lastMs);
  if (holders.length > limit.permits) report(span.run, `exceeded its limit: ${holders.map(({ run }) => run.job.id)}`);
}

function limitOf({ run: { job }, key }: Span): { line: string; permits: number } | undefined {
  const { kind } = job;
  if (kind === "assess" || kind === "review") return { line: "vendor", permits: limits.vendor };
  if (kind === "limited") return { line: `limited ${key}`, permits: limits.limited };
  return kind === "ordered" || kind === "child" || kind === "tree" ? { line: kind, permits: limits[kind] } : undefined;
}

/** `earlier` has the spans of the key's other runs that began before this one. */
function checkOrder(span: Span, earlier: readonly Span[], report: Report): void {
  const { run, isRetry } = span;
  const later = earlier.filter((other) => precedes(run, other.run));
  if (!isRetry) for (const other of later) report(run, `was overtaken by ${other.run.job.id}`);
  // A retry keeps its position, so it waits only for the run that holds the key by then.
  const overtaking = later.filter(({ firstMs }) => firstMs > (run.retry?.acceptedMs ?? Number.POSITIVE_INFINITY));
  if (isRetry && overtaking.length > 1) report(run, `was retried after ${overtaking.map((other) => other.run.job.id)}`);
}
