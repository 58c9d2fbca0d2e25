import { environment } from "./environment.ts";

/** Whether a web framework is importing the application only to build it. No background work may start then. */
export function isBuildPhase(): boolean {
  return environment().NEXT_PHASE === "phase-production-build";
}
