/** Adapts the installed copies of LangChain to the outbound guard, and verifies that the check of models works on them. */
import {
  createModuleLoader,
  emitWarning,
  findBuiltinModule,
  findNativeApis,
} from "../../../util/optional-runtime-apis.ts";
import { wrapMethodOnce } from "../../../util/wrap-method-once.ts";
import { findRefusal } from "../../residency/outbound/check-request.ts";
import { withLangChainScope } from "../../residency/outbound/langchain-scope.ts";
import { isGuardEnforced } from "../../residency/outbound/outbound-settings.ts";
import { findInstalledPackages, type InstalledPackage } from "../langchain/find-installed-packages.ts";
import { uncheckedVersions } from "../langchain/langchain-presence.ts";
import { guardFetch } from "./guard-fetch.ts";

type Callable = (...args: unknown[]) => Promise<unknown>;

interface Embeddings {
  readonly client?: { fetch: typeof fetch };
  embedQuery(this: Embeddings, ...args: unknown[]): unknown;
  embedDocuments(this: Embeddings, ...args: unknown[]): unknown;
}

interface CallbackManagerModule {
  readonly CallbackManager: { configure(): Promise<{ readonly handlers: readonly unknown[] } | undefined> };
}

/** The embedding classes whose client keeps the `fetch` that it first finds. */
const fetchKeepers = { "@langchain/openai": "OpenAIEmbeddings", "@langchain/ollama": "OllamaEmbeddings" };

export async function guardLangChain(isLoaded: boolean): Promise<void> {
  const providers = Object.entries(fetchKeepers).flatMap(([name, className]) =>
    findInstalledPackages(name).map((installed) => ({ installed, className })),
  );
  const providerFolders = providers.map(({ installed }) => installed.folder);
  const cores = findInstalledPackages("@langchain/core", providerFolders);
  // A bundled copy exposes neither its version nor its classes.
  if (isLoaded && cores.length === 0 && !isGuardEnforced())
    emitWarning(
      "@langchain/core is bundled, so the residency check of its models cannot be tested. If it is newer than 1.5, set AGENTMATIC_OUTBOUND_GUARD=enforce.",
    );
  for (const core of cores) {
    await bindQueuedCalls(core).catch(() => {});
    if (isLoaded && !(await callsScopeHandler(core).catch(() => false))) uncheckedVersions.add(core.version);
  }
  // On Node, a saved `fetch` sends through undici, which is checked.
  if (!isLoaded || !findNativeApis()) return;
  for (const { installed, className } of providers) await guardSavedFetch(installed, className).catch(() => {});
}

/**
 * `AsyncCaller` starts a queued call in the async context of the call that finished last, which may be another run's. It
 * also retries a refusal for over a minute if the provider's client has wrapped it in a connection error.
 */
async function bindQueuedCalls(core: InstalledPackage): Promise<void> {
  type Module = { AsyncCaller: { prototype: Record<string, Callable> } };
  for (const { AsyncCaller } of await loadModule<Module>(core, "dist/utils/async_caller")) {
    wrapMethodOnce(AsyncCaller.prototype, "call", (call) => bindCallable(call, 0));
    wrapMethodOnce(AsyncCaller.prototype, "callWithOptions", (call) => bindCallable(call, 1));
  }
}

/** @param index The position of the function to call among the arguments of `call`. */
function bindCallable(call: Callable, index: number): Callable {
  type Hooks = { AsyncLocalStorage: { snapshot(): <T>(body: () => T) => T } };
  const { AsyncLocalStorage } = findBuiltinModule<Hooks>("node:async_hooks")!;
  return async function (this: unknown, ...args) {
    const inCallerContext = AsyncLocalStorage.snapshot();
    const callable = args[index] as Callable;
    let refusal: unknown;
    const bound: Callable = (...given) =>
      inCallerContext(() => callable(...given)).catch((thrown) => {
        // Resolving ends the retries in every version of LangChain.
        refusal = findRefusal(thrown);
        if (!refusal) throw thrown;
      });
    const result = await call.apply(this, args.with(index, bound));
    if (refusal) throw refusal;
    return result;
  };
}

/** `withLangChainScope` relies on LangChain's internals, so this tests that LangChain still finds a handler there. */
async function callsScopeHandler(core: InstalledPackage): Promise<boolean> {
  const probe = { name: "agentmatic_probe", awaitHandlers: true, isDeclared: false, copy: () => probe };
  for (const { CallbackManager } of await loadModule<CallbackManagerModule>(core, "dist/callbacks/manager")) {
    const manager = await withLangChainScope(probe, () => CallbackManager.configure());
    if (!manager?.handlers.includes(probe)) return false;
  }
  return true;
}

async function guardSavedFetch(provider: InstalledPackage, className: string): Promise<void> {
  for (const exports of await loadModule<Record<string, { prototype: Embeddings }>>(provider, "dist/embeddings")) {
    for (const name of ["embedQuery", "embedDocuments"] as const) {
      wrapMethodOnce(
        exports[className]?.prototype,
        name,
        (embed) =>
          function (...args) {
            wrapMethodOnce(this.client, "fetch", guardFetch);
            return embed.apply(this, args);
          },
      );
    }
  }
}

/** Returns the package's ES module at `path`, which has no extension, and its CommonJS twin if that is in use. */
async function loadModule<Module>({ folder }: InstalledPackage, path: string): Promise<Module[]> {
  type Urls = { pathToFileURL(path: string): URL; fileURLToPath(url: URL): string };
  const { pathToFileURL, fileURLToPath } = findBuiltinModule<Urls>("node:url")!;
  const url = pathToFileURL(`${folder}/${path}.js`);
  const load = createModuleLoader<Module>(url);
  const twin = fileURLToPath(url).replace(/js$/, "cjs");
  const module: Module = await import(/* webpackIgnore: true */ /* @vite-ignore */ url.href);
  return twin in load.cache ? [module, load(twin)] : [module];
}
