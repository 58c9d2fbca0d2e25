/**
 * Keeps the async context of a request from the work that outlives it or serves other requests. No runtime has an API that leaves
 * every `AsyncLocalStorage`, and a snapshot taken on import would be a request's if that request has imported the package.
 */
import { findBuiltinModule, findNativeApis, findNetlifyContext, findRuntimeName } from "./optional-runtime-apis.ts";

type RunInContext = <T>(body: () => Promise<T>) => Promise<T>;

interface AsyncHooks {
  readonly AsyncLocalStorage: { snapshot(): RunInContext };
  readonly AsyncResource: new (type: string) => { runInAsyncScope: RunInContext };
}

interface DenoApis {
  readonly internal: symbol;
  readonly [internal: symbol]: {
    readonly core: { getAsyncContext(): unknown; setAsyncContext(context: unknown): void };
  };
}

let runInEmptyContext: RunInContext | undefined;

/** Calls `body` in an async context in which every `AsyncLocalStorage` is empty, including those of this package. */
export function outsideRequest<T>(body: () => Promise<T>): Promise<T> {
  // Only a request can see whether a Netlify function is a preview, and this call remembers that for `body`.
  findNetlifyContext();
  runInEmptyContext ??= createEmptyContext();
  return runInEmptyContext(body);
}

function createEmptyContext(): RunInContext {
  const hooks = findBuiltinModule<AsyncHooks>("node:async_hooks");
  if (!hooks) return (body) => body();
  return { node: createOnNode, deno: createOnDeno, bun: createOnBun }[findRuntimeName()](hooks);
}

/**
 * A resource keeps its IDs and the context of its creator under symbols. Each call gets a new one, because on Node 22
 * `enterWith` writes to the current resource.
 */
function createOnNode({ AsyncResource }: AsyncHooks): RunInContext {
  return (body) => {
    const resource = new AsyncResource("agentmatic.background");
    for (const key of Object.getOwnPropertySymbols(resource))
      if (!key.description?.endsWith("async_id_symbol")) Reflect.deleteProperty(resource, key);
    return resource.runInAsyncScope(body);
  };
}

/** Deno's own `AsyncLocalStorage.snapshot` restores a context with these two functions. */
function createOnDeno(): RunInContext {
  const deno = findNativeApis() as DenoApis;
  const { core } = deno[deno.internal]!;
  return (body) => {
    const previous = core.getAsyncContext();
    core.setAsyncContext(undefined);
    try {
      return body();
    } finally {
      core.setAsyncContext(previous);
    }
  };
}

/** Bun calls the listener of a message port without a context. The calls before that message has arrived wait for it. */
function createOnBun({ AsyncLocalStorage }: AsyncHooks): RunInContext {
  const captured = new Promise<RunInContext>((resolve) => {
    const { port1, port2 } = new MessageChannel();
    port1.onmessage = () => {
      port1.close();
      runInEmptyContext = AsyncLocalStorage.snapshot();
      resolve(runInEmptyContext);
    };
    port2.postMessage(undefined);
  });
  return async (body) => await (await captured)(body);
}
