/** Lets a worker add headers to the requests that its graphs send. */
import { findBuiltinModule } from "../../util/optional-runtime-apis.ts";

type FetchInterceptor = (send: typeof fetch, ...args: Parameters<typeof fetch>) => Promise<Response>;

export function interceptFetch(intercept: FetchInterceptor): void {
  // A proxy keeps the properties that runtimes and frameworks put on `fetch`.
  globalThis.fetch = new Proxy(fetch, {
    apply: (send, _receiver, args: Parameters<typeof fetch>) => intercept(send, ...args),
  });
}

/** Calls `listener` with each request of `node:http` and `node:https`, before it gets a socket. */
export function beforeHttpRequest<Request>(listener: (request: Request) => void): void {
  type Agent = { addRequest?(request: Request): void };
  const agent = findBuiltinModule<{ Agent: { prototype: Agent } }>("node:http")!.Agent.prototype;
  agent.addRequest &&= new Proxy(agent.addRequest, {
    apply(addRequest, receiver, args: [Request]) {
      listener(args[0]);
      return Reflect.apply(addRequest, receiver, args);
    },
  });
}
