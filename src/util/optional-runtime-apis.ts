/**
 * The only file in `src` that looks beyond web standards. Residency must hold in programs that import no runtime adapter,
 * so these APIs of Node, Deno and Bun are detected at run time. Browsers have none of them.
 */

interface RuntimeGlobals {
  readonly process?: {
    readonly env?: Readonly<Record<string, string | undefined>>;
    getBuiltinModule?(name: string): unknown;
    emitWarning?(message: string, type: string): void;
  };
  readonly Deno?: { readonly permissions?: { querySync?(query: object): { readonly state: string } } };
}

const globals = globalThis as RuntimeGlobals;

export function findBuiltinModule<Module>(name: `node:${string}`): Module | undefined {
  return globals.process?.getBuiltinModule?.(name) as Module | undefined;
}

/** Returns undefined if the variable is unset or blank, or if Deno would have to ask for permission to read it. */
export function readEnvironmentVariable(variable: string): string | undefined {
  const permission = globals.Deno?.permissions?.querySync?.({ name: "env", variable }).state ?? "granted";
  return (permission === "granted" && globals.process?.env?.[variable]?.trim()) || undefined;
}

/** Warns about a likely mistake. A logger would not do, because the default one is silent. */
export function emitWarning(message: string): void {
  if (globals.process?.emitWarning) globals.process.emitWarning(message, "AgentmaticWarning");
  else console.warn(message);
}
