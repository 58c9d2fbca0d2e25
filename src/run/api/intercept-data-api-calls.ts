/** Lets a wrapper of the runs API, such as tenant isolation, handle all `DataApi` methods with one function. */
import { AgentmaticError } from "../../errors.ts";
import type { DataApi, ItemScope } from "./thread-search-and-store-api.ts";

export type DataMethod = keyof DataApi;
type AnyDataRequest = ItemScope & { readonly threadId?: string | undefined };

export const dataMethods: Readonly<Record<DataMethod, "read" | "write">> = {
  searchRuns: "read",
  searchThreads: "read",
  createThread: "write",
  getThread: "read",
  patchThread: "write",
  deleteThread: "write",
  signal: "write",
  getItem: "read",
  putItem: "write",
  deleteItem: "write",
  searchItems: "read",
  listNamespaces: "read",
  getTimeline: "read",
  listGraphs: "read",
};

/** An intercepted call of any `DataApi` method. */
export interface DataCall {
  readonly method: DataMethod;
  readonly request: AnyDataRequest;
  readonly signal: AbortSignal | undefined;
  /** Makes the same call on `target`, optionally with another request. */
  forward(target: Partial<DataApi>, request?: AnyDataRequest): Promise<unknown>;
}

/** Builds a `DataApi` that passes every call to one function, for wrappers that treat the methods alike. */
export function interceptDataCalls(handle: (call: DataCall) => Promise<unknown>): DataApi {
  const intercept =
    (method: DataMethod) =>
    async (request: AnyDataRequest = {}, signal?: AbortSignal) => {
      const forward: DataCall["forward"] = async (target, forwarded = request) => {
        if (!target[method]) throw new AgentmaticError("Unsupported", `This RunsApi does not implement ${method}().`);
        return await target[method](forwarded as never, signal);
      };
      return await handle({ method, request, signal, forward });
    };
  const methods = Object.keys(dataMethods) as DataMethod[];
  return Object.fromEntries(methods.map((method) => [method, intercept(method)])) as unknown as DataApi;
}

/** Returns the data methods of a `RunsApi`. Those that a custom implementation lacks throw `Unsupported`. */
export function dataApiOf(runs: Partial<DataApi>): DataApi {
  return interceptDataCalls(({ forward }) => forward(runs));
}
