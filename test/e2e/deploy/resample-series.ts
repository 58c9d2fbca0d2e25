/** Rewrites a series of a promtool test for another scrape interval. Each scrape sees the latest value of the original series. */
export function resampleSeries(values: string, fromSeconds: number, toSeconds: number): string {
  const samples = values.split(" ").flatMap(expand);
  const length = Math.ceil((samples.length * fromSeconds) / toSeconds);
  return Array.from({ length }, (_, index) => samples[Math.floor((index * toSeconds) / fromSeconds)]).join(" ");
}

/** Expands promtool's notation: `1+2x3` is `1 3 5 7`, `1x2` is `1 1 1`, and `_x2` is two missed scrapes. */
function expand(term: string): string[] {
  const [, start, step = "0", times] = /^([\d.]+|_)(?:\+([\d.]+))?x(\d+)$/.exec(term) ?? [];
  if (start === undefined) return [term];
  if (start === "_") return Array.from({ length: Number(times) }, () => "_");
  return Array.from({ length: Number(times) + 1 }, (_, index) => String(Number(start) + index * Number(step)));
}
