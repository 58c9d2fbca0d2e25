/**
 * The only file in `src` that looks beyond web standards. Residency must hold in programs that import no runtime adapter,
 * so these APIs of Node, Deno and Bun are detected at run time. Browsers have none of them.
 */
import { AgentmaticError } from "../errors.ts";

interface RuntimeGlobals {
  readonly process?: {
    readonly env?: Readonly<Record<string, string | undefined>>;
    getBuiltinModule?(name: string): unknown;
    emitWarning?(message: string, type: string): void;
  };
  readonly Buffer?: { from(buffer: ArrayBufferLike): Uint8Array; isBuffer(value: unknown): boolean };
  readonly navigator?: { readonly userAgent: string };
  readonly Netlify?: { readonly context?: NetlifyContext | null };
  readonly Bun?: object;
  readonly Deno?: { readonly permissions?: { querySync?(query: object): { readonly state: string } } };
}

interface NetlifyContext {
  readonly deploy?: { readonly context: string; readonly id: string };
  readonly url?: URL;
}

const globals = globalThis as RuntimeGlobals;

export function findBuiltinModule<Module>(name: `node:${string}`): Module | undefined {
  return globals.process?.getBuiltinModule?.(name) as Module | undefined;
}

/** Like `findBuiltinModule`, but not on the runtimes that only imitate Node's modules. */
export function findNodeModule<Module>(name: `node:${string}`): Module | undefined {
  return globals.navigator?.userAgent.startsWith("Node.js") ? findBuiltinModule<Module>(name) : undefined;
}

/** Returns undefined on workerd, whose `process.nextTick` only queues a microtask. */
export function findNextTick(): ((run: () => void) => void) | undefined {
  if (globals.navigator?.userAgent === "Cloudflare-Workers") return undefined;
  return findBuiltinModule<{ nextTick(run: () => void): void }>("node:process")?.nextTick;
}

/**
 * Returns undefined if the variable is unset or blank, or if it is another program's and Deno would have to ask for permission.
 *
 * @throws `FailedPrecondition` if Deno hides one of our settings.
 */
export function readEnvironmentVariable(variable: string): string | undefined {
  checkSettingIsReadable(variable);
  return (isGranted({ name: "env", variable }) && globals.process?.env?.[variable]?.trim()) || undefined;
}

/** Throws `FailedPrecondition` for a setting that Deno hides. Taking it as unset could turn off residency or encryption. */
export function checkSettingIsReadable(variable: string): void {
  if (isGranted({ name: "env", variable }) || !/^(AGENTMATIC|OTEL)_/.test(variable)) return;
  const text = `Deno hides the setting ${variable}. Pass --allow-env='AGENTMATIC_*,OTEL_*', and list none of these in --deny-env or --ignore-env.`;
  throw new AgentmaticError("FailedPrecondition", text, { details: { field: variable } });
}

/** True if Deno would have to ask for permission to read the variable. */
export function isVariableHidden(variable: string): boolean {
  return !isGranted({ name: "env", variable });
}

const netlifyContexts: WeakMap<object, NetlifyContext> = new WeakMap();

/** Netlify describes a function's deploy only inside a request. Outside one, this returns what an earlier call has found. */
export function findNetlifyContext(): NetlifyContext | undefined {
  const { Netlify } = globals;
  const { deploy, url } = Netlify?.context ?? {};
  if (Netlify && deploy) netlifyContexts.set(Netlify, { deploy, ...(url && { url }) });
  return Netlify && netlifyContexts.get(Netlify);
}

/** False if Deno would have to ask for permission. */
export function mayReadFile(path: string): boolean {
  return isGranted({ name: "read", path });
}

/** Returns the namespace of Deno's or Bun's own APIs. Their network clients do not use the `node:` modules. */
export function findNativeApis(): object | undefined {
  return globals.Deno ?? globals.Bun;
}

/** Any other runtime counts as Node. */
export function findRuntimeName(): "node" | "deno" | "bun" {
  return globals.Deno ? "deno" : globals.Bun ? "bun" : "node";
}

/** True on Bun, which has its own versions of `node-fetch`, `undici` and `ws`. */
export function replacesPackages(): boolean {
  return globals.Bun !== undefined;
}

export function isBuffer(value: unknown): value is Uint8Array {
  return globals.Buffer?.isBuffer(value) === true;
}

/** Takes bytes that fill their `ArrayBuffer`. Returns them as they are on a runtime without `Buffer`. */
export function toBuffer(bytes: Uint8Array): Uint8Array {
  return globals.Buffer?.from(bytes.buffer) ?? bytes;
}

/** CommonJS's `require`. */
export type ModuleLoader<Module> = ((name: string) => Module) & { readonly cache: Record<string, object> };

export function createModuleLoader<Module>(from: string | URL): ModuleLoader<Module> {
  type Modules = { createRequire(from: string | URL): ModuleLoader<Module> };
  return findBuiltinModule<Modules>("node:module")!.createRequire(from);
}

/** Returns no names if Deno would have to ask for permission to list them. */
export function listEnvironmentNames(): string[] {
  const permission = globals.Deno?.permissions?.querySync?.({ name: "env" }).state ?? "granted";
  return permission === "granted" ? Object.keys(globals.process?.env ?? {}) : [];
}

/** Warns about a likely mistake. A logger would not do, because the default one is silent. */
export function emitWarning(message: string): void {
  if (globals.process?.emitWarning) globals.process.emitWarning(message, "AgentmaticWarning");
  else console.warn(message);
}

function isGranted(permission: object): boolean {
  return (globals.Deno?.permissions?.querySync?.(permission).state ?? "granted") === "granted";
}

/** Bun sends a response's headers only with the first bytes of its body. */
export function delaysResponseHeaders(): boolean {
  return globals.Bun !== undefined;
}
