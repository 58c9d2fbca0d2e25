/**
 * Puts a value into LangChain's async context without importing LangChain, which an application may not have or may have
 * twice. All copies share one storage under a registered symbol: see `singletons/async_local_storage` in @langchain/core.
 */
import { findBuiltinModule } from "../../../util/optional-runtime-apis.ts";
import { wrapMethodOnce } from "../../../util/wrap-method-once.ts";

/** Covers one node, or one hosted graph. If it is also a callback handler, LangChain adds it to every call. */
export interface LangChainScope {
  /** Whether the code has passed `ctx.checkRegion`, and so declared where its calls go. */
  isDeclared: boolean;
}

type Variables = Record<string | symbol, unknown>;
type Context = Record<symbol, Variables | undefined>;

interface Storage {
  run<T>(context: Context, body: () => T): T;
  getStore(): Context | undefined;
  enterWith(this: Storage, context: Context | undefined): void;
}

export const scopeVariable = "agentmatic_scope";
const configureHook = { contextVar: scopeVariable };
const storageKey = Symbol.for("ls:tracing_async_local_storage");
const variablesKey = Symbol.for("lc:context_variables");
const globals = globalThis as { [storageKey]?: Storage };

export function langChainScope(): LangChainScope | undefined {
  return globals[storageKey]?.getStore()?.[variablesKey]?.[scopeVariable] as LangChainScope | undefined;
}

export function withLangChainScope<T>(scope: LangChainScope, body: () => T): T {
  const hooks = findBuiltinModule<{ AsyncLocalStorage: new () => Storage }>("node:async_hooks");
  if (!hooks) return body();
  globals[storageKey] ??= new hooks.AsyncLocalStorage();
  const storage = globals[storageKey];
  // `setContextVariable` replaces the variables with a plain copy, which lacks the hook.
  wrapMethodOnce(
    storage,
    "enterWith",
    (enterWith) =>
      function (context) {
        const variables = context?.[variablesKey];
        if (context && variables?.[scopeVariable]) context[variablesKey] = withConfigureHook(variables);
        enterWith.call(this, context);
      },
  );
  // The outer context may be a LangSmith run tree, which the node's traces need as their parent.
  const outer = storage.getStore() ?? {};
  const context: Context = Object.assign(Object.create(Object.getPrototypeOf(outer)), outer);
  context[variablesKey] = withConfigureHook({ ...outer[variablesKey], [scopeVariable]: scope });
  return storage.run(context, body);
}

/** Records that the current node has checked the region of what it calls. */
export function markRegionDeclared(): void {
  const scope = langChainScope();
  if (scope) scope.isDeclared = true;
}

/** Makes one call whose region has been checked, without vouching for the node's other calls. */
export function withDeclaredRegion<T>(call: () => T): T {
  return langChainScope() ? withLangChainScope({ isDeclared: true }, call) : call();
}

/** Does what `registerConfigureHook` does. Each copy of LangChain looks for hooks under a private symbol. */
function withConfigureHook(variables: Variables): Variables {
  return new Proxy(
    { ...variables },
    {
      get: (target, key) =>
        typeof key === "symbol" && key.description === "lc:configure_hooks"
          ? [...new Set([...((target[key] as unknown[] | undefined) ?? []), configureHook])]
          : target[key],
    },
  );
}
