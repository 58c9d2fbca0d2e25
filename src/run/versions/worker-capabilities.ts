/**
 * What a worker can do beyond the protocol of release 0.2. Workers list their capabilities in the handshake, and a
 * coordinator places a run only on a worker that has all those the run needs, so that releases can share a cluster.
 */

import { callOptionsKey } from "../call-options.ts";
import { withoutZone } from "../ids.ts";
import { tenantOf } from "../owner.ts";
import type { RunSettings } from "../request/run-settings.ts";
import type { PatchNeed, RunSpec } from "../run-record.ts";
import type { WorkerInfo } from "../worker-protocol-types.ts";

interface CapabilityDefinition {
  /**
   * Whether a worker without the capability would execute this run incorrectly. It must be false for every run that an
   * earlier release could submit. Omit it if the coordinator has a fallback for such workers, or reads the need from
   * the thread (`read-stored-needs.ts`).
   */
  readonly isNeededBy?: (spec: RunSpec, settings: RunSettings) => boolean;
}

/** The names are sent between releases, so never rename or remove one. */
export type Capability =
  | "call-identity"
  | "call-options"
  | "chain-limits"
  | "child-residency"
  | "child-runs"
  | "cleanup"
  | "context-schema"
  | "delayed-start"
  | "event-replay"
  | "kept-messages"
  | "named-replay"
  | "object-deltas"
  | "retry-from"
  | "result-data"
  | "steering"
  | "step-records"
  | "tool-fingerprint"
  | "turn-files"
  | "stated-owner";

const definitions: Record<Capability, CapabilityDefinition> = {
  /** Replays nested tasks, calls with an `id` and calls after a question, which an older worker could run again. */
  "call-identity": {},
  /** An older worker would run a durable agent without its call's options. */
  "call-options": { isNeededBy: (_spec, settings) => settings.context?.[callOptionsKey] !== undefined },
  "chain-limits": { isNeededBy: (_spec, settings) => settings.chainLimits !== undefined },
  /** Adopts a child's stricter residency rule before it reads the child's result. */
  "child-residency": {},
  /** An older worker could neither start a child's own children nor enforce the limits that it inherits. */
  "child-runs": { isNeededBy: (spec) => spec.parent !== undefined },
  /** A handler does not change its graph's version, so an older worker may serve that version without it. */
  cleanup: { isNeededBy: (spec) => spec.cleanup === true },
  /** An older worker would pass a URL client's context to the nodes unchecked. */
  "context-schema": { isNeededBy: (_spec, settings) => settings.parseContextOf !== undefined },
  /** An older worker would start a delayed run at once. */
  "delayed-start": { isNeededBy: (_spec, settings) => settings.start !== undefined },
  /** Answers `replay` frames. Without it, a subscriber that missed provisional events gets a `gap`. */
  "event-replay": {},
  /** Adds the messages of chat turns that were stopped before they started. */
  "kept-messages": {},
  /** An older worker may serve the same explicit version, and would replay its calls by position. */
  "named-replay": { isNeededBy: (spec) => spec.namedReplay === true },
  /** Reads objects that are stored as deltas. No worker writes them until all have this. */
  "object-deltas": {},
  /** An older worker would read a `Buffer` as a `Uint8Array`, and a task's array without its members. */
  "result-data": {},
  /** An older worker would replay the results that a retry from a task has discarded. */
  "retry-from": {},
  /** An older worker would answer a delivered steering message again. */
  steering: { isNeededBy: (_spec, settings) => settings.steering === true },
  /** Continues a durable agent's call from the list of its steps. */
  "step-records": {},
  /** Reads a dispatch's tool fingerprint from its own field, as well as from the version's suffix. */
  "tool-fingerprint": {},
  /** Reads the files that a turn refers to. A store either has such files, or older workers. */
  "turn-files": {},
  /** Chooses `ctx.store` by the run's owner. Older workers know only a tenant that prefixes the thread ID. */
  "stated-owner": {
    isNeededBy(spec) {
      const tenant = tenantOf(spec);
      const isGuessable = !tenant || (spec.caller === tenant && withoutZone(spec.threadId).startsWith(`${tenant}/`));
      return spec.memoryScope === "user" || !isGuessable;
    },
  },
};

/** The capabilities of this release's workers. */
export const workerCapabilities: readonly Capability[] = Object.keys(definitions) as Capability[];

/** The capabilities that stored data can make necessary. */
export const storedNeeds: readonly Capability[] = [
  "call-identity",
  "call-options",
  "child-residency",
  "kept-messages",
  "named-replay",
  "result-data",
  "retry-from",
  "step-records",
];

/** Returns the capabilities that a worker needs to execute the run. */
export function requiredCapabilities(spec: RunSpec, settings: RunSettings): readonly Capability[] {
  return workerCapabilities.filter((name) => definitions[name].isNeededBy?.(spec, settings));
}

/** A need that starts with `!` is met by a worker that lacks the capability. */
export function hasCapability({ capabilities = [] }: WorkerInfo, name: Capability | PatchNeed): boolean {
  return name.startsWith("!") ? !capabilities.includes(name.slice(1)) : capabilities.includes(name);
}
