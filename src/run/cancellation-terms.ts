/**
 * A cancellation by key, filter or event selects the runs that have all of its terms. The terms are hashes, because they are stored with
 * the descendants of those runs, which may belong to other users.
 */

import { type Owned, tenantOf } from "./owner.ts";
import { hashJson, termLength } from "./request/metadata.ts";
import { placesOf } from "./run-places.ts";
import { noteOf, type RunRecord, type RunSpec } from "./run-record.ts";

export type CancellationTerms = readonly string[];

/** Every run has this term. It limits a cancellation to the runs that one run starts itself, because they do not pass it on. */
export const directOnlyTerm = "direct";

/** What the selected runs have in common. "" selects the runs without a tenant, or those of no preview. */
export interface Selection extends Pick<Owned, "tenant" | "user"> {
  readonly graph?: string | undefined;
  readonly preview?: string | undefined;
  /** The ID of the line of a key or limit. */
  readonly line?: string | undefined;
  readonly isChild?: boolean;
}

export function toCancellationTerms(selection: Selection): string[] {
  return Object.entries(selection).flatMap(([name, value]) =>
    value === undefined ? [] : hashJson({ [name]: value }, termLength),
  );
}

/** Returns the term that every run has except this one. */
export function toExclusionTerm(runId: string): string {
  return `!${hashJson({ runId }, termLength)}`;
}

export function isSelected(run: RunRecord, terms: CancellationTerms): boolean {
  const lines = placesOf(run).map(({ line }) => line);
  return hasTerms(run.spec, lines, terms);
}

/** Whether a cancellation of one of its ancestors has selected the run before it existed. A retry overrides that. */
export function startsCancelled(run: RunRecord): boolean {
  return run.spec.cancellations?.some((terms) => isSelected(run, terms)) === true && !noteOf(run.state).reopened;
}

/** Like `isSelected`, for a run that is not stored yet. */
export function hasTerms(spec: RunSpec, lines: readonly string[], terms: CancellationTerms): boolean {
  const { graph, user, originPreview: preview = "" } = spec;
  const own = [
    directOnlyTerm,
    ...toCancellationTerms({
      graph: graph.name,
      tenant: tenantOf(spec) ?? "",
      user,
      preview,
      isChild: spec.parent !== undefined,
    }),
    ...lines.flatMap((line) => toCancellationTerms({ line })),
    ...(spec.terms?.split(" ") ?? []),
  ];
  return terms.every((term) => (term.startsWith("!") ? term !== toExclusionTerm(spec.runId) : own.includes(term)));
}
