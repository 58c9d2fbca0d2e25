/** Finds the app that a module exports, so that commands can act on the same store and setup as the app. */

import type { Plan } from "../../../src/engine/graph/execution-plan.ts";
import type { ZoneTable } from "../../../src/run/residency/zones.ts";
import type { ResidencyRule } from "../../../src/run/run-record.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";

/** The file in which an app stores its runs if neither its options nor the environment name a store. */
export const defaultAppStoreFile = "agentmatic.db";

/** A registered symbol, because the module may load its own copy of this package. */
export const appDescriptionKey: unique symbol = Symbol.for("agentmatic.appDescription");

export interface AppDescription {
  /** The app's `store` option. */
  readonly store: Saver | string | undefined;
  /** The plans of its graphs, whose schemas let a command reject a bad signal or input. */
  readonly plans: readonly Plan[];
  /** Whether the app executes its runs itself, without separate workers. */
  readonly isInProcess: boolean;
  /** The app's region, or "". */
  readonly region: string;
  /** The residency rule of all its runs, signals and schedules. */
  readonly defaultRule?: ResidencyRule | undefined;
  /** The app's custom zones. */
  readonly zones?: ZoneTable | undefined;
}

/** Returns undefined unless the module exports exactly one app. */
export function findExportedApp(module: Readonly<Record<string, unknown>>): AppDescription | undefined {
  const described = Object.values(module) as ({ readonly [appDescriptionKey]?: AppDescription } | null | undefined)[];
  const apps = [...new Set(described.flatMap((value) => value?.[appDescriptionKey] ?? []))];
  return apps.length === 1 ? apps[0] : undefined;
}
