/**
 * Keeps a workflow's runs from the workers that lack its app's `taskDefaults`. Those may hold functions, so they cannot travel with a run,
 * and a worker has them only if its module exports the app.
 */

/** The fields of a plan that decide whether the app's defaults apply to it. */
export interface PlanWithDefaults {
  readonly name: string;
  readonly version: string;
  readonly functional?: boolean | undefined;
  readonly isTurn?: boolean | undefined;
  readonly isEvent?: boolean | undefined;
  readonly taskDefaults?: object | undefined;
  readonly appTaskDefaults?: object | undefined;
  readonly nodes: ReadonlyMap<string, { readonly subgraph?: { readonly plan: PlanWithDefaults } | undefined }>;
}

const prefix = "task-defaults:";

/** Returns the capability that a worker has by serving this plan, and that a coordinator with this plan requires. */
export function listTaskDefaultsNeeds(plan: PlanWithDefaults): string[] {
  const { name, appTaskDefaults } = plan;
  return appTaskDefaults && inheritsAny(plan, Object.keys(appTaskDefaults)) ? [`${prefix}${name}`] : [];
}

/** Whether the plan or one of its subgraphs is a workflow that takes one of these options from its app. */
function inheritsAny(plan: PlanWithDefaults, options: readonly string[]): boolean {
  const { functional, isTurn, isEvent, taskDefaults = {}, nodes } = plan;
  if (functional && !isTurn && !isEvent && options.some((option) => !(option in taskDefaults))) return true;
  return [...nodes.values()].some(({ subgraph }) => subgraph && inheritsAny(subgraph.plan, options));
}

export function isTaskDefaultsNeed(need: string): boolean {
  return need.startsWith(prefix);
}

export function explainTaskDefaultsNeed(graph: string): string {
  return `the workers of "${graph}" lack the app's taskDefaults. Export the app from the module that they load, and the run continues by itself`;
}
