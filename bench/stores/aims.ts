// What is aimed at on every database, each beside that database's own bare work.
import type { Aim } from "../engine/table.ts";
import type { Sample } from "./work.ts";

export function stepsAim(runs: string): Aim<Sample> {
  return { what: "durable steps a second, 256 runs at once", least: 10_000, of: (median) => median(runs).perSecond };
}

export function partAim(what: string, runs: string, bare: string): Aim<Sample> {
  return { what, least: 0.7, of: (median) => median(runs).perSecond / median(bare).perSecond };
}

export function writeAim(what: string, commit: string, bare: string): Aim<Sample> {
  return { what, most: 1.5, of: (median) => median(commit).p50Ms / median(bare).p50Ms };
}
