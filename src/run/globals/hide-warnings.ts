import { findBuiltinModule } from "../../util/optional-runtime-apis.ts";

/** Drops the runtime's warnings for whose `emitWarning` arguments `isHidden` returns true. Returns a function that undoes this. */
export function hideWarnings(isHidden: (...args: unknown[]) => boolean): () => void {
  const host = findBuiltinModule<{ emitWarning(...args: unknown[]): void }>("node:process")!;
  const { emitWarning } = host;
  host.emitWarning = (...args) => {
    if (!isHidden(...args)) Reflect.apply(emitWarning, host, args);
  };
  return () => {
    host.emitWarning = emitWarning;
  };
}
