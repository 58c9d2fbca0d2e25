import { type LazyModule, lazyImport } from "../../util/lazy-import.ts";
import type { OpenReplay } from "../tasks/call-types.ts";
import type { RunScope } from "./run-scope-types.ts";

/** Calls `run` with a scope that enforces `replay: "strict"`. */
export function withStrictReplay<T>(scope: RunScope, run: (strict: RunScope) => Promise<T>): Promise<T> {
  if (scope.openReplay) return run({ ...scope, isStrict: true });
  return Promise.resolve(loadReplay()).then((openReplay) => run({ ...scope, isStrict: true, openReplay }));
}

export const loadReplay: LazyModule<OpenReplay> = lazyImport(
  async () => (await import("../replay/attempt-replay.ts")).replayOf as OpenReplay,
);
