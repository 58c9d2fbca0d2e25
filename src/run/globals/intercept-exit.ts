import { findBuiltinModule, findNativeApis, findRuntimeName } from "../../util/optional-runtime-apis.ts";

type ExitCode = number | string | null | undefined;

/** Calls `onExit` in place of the runtime's functions that end the process. Returns a function that restores them. */
export function interceptExit(onExit: (code: ExitCode) => void): () => void {
  const owners = [findBuiltinModule("node:process"), ...(findRuntimeName() === "deno" ? [findNativeApis()] : [])];
  const originals = (owners as { exit: typeof onExit }[]).map((owner) => [owner, owner.exit] as const);
  for (const [owner] of originals) owner.exit = onExit;
  return () => {
    for (const [owner, exit] of originals) owner.exit = exit;
  };
}
