/** Formats a count with a noun that has a regular plural, as in "1 run" or "2 runs". */
export function formatCount(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? "" : "s"}`;
}
