/** Installs the outbound guard, which checks the HTTP requests of runs that have a residency rule. */
import { AgentmaticError } from "../../errors.ts";
import { findBuiltinModule } from "../../util/optional-runtime-apis.ts";
import { wrapMethodOnce } from "../../util/wrap-method-once.ts";
import { outsideRun } from "../ambient-run.ts";
import { checkRequest, isGuarded } from "./check-request.ts";
import { guardFetch } from "./guard-fetch.ts";
import { guardNodeHttp } from "./guard-node-http.ts";
import { type OutboundOptions, outboundSettings, overrideOutboundSettings } from "./outbound-settings.ts";

interface Dispatcher {
  dispatch(this: Dispatcher, options: { readonly origin?: string | URL }, handler: unknown): boolean;
}

/**
 * Declares the regions of hosts and sets the outbound guard's mode, for this whole process. Call it before creating HTTP
 * clients, because some keep the `fetch` that they find. Disposing the result restores the previous settings.
 *
 * @throws `InvalidArgument` for an invalid option, or `Unsupported` for a guard in a runtime without `node:async_hooks`.
 * @example
 * configureOutbound({ guard: "enforce", hosts: { "llm.example.eu": "eu", "*.internal": "eu-west-1" } });
 */
export function configureOutbound(options: OutboundOptions): Disposable {
  const override = overrideOutboundSettings(options);
  installOutboundGuard();
  return override;
}

/**
 * Installs the guard if it is on, and returns whether it is. Each run with a rule calls this again, in case the
 * application has replaced `fetch` since.
 */
export function installOutboundGuard(): boolean {
  if (outboundSettings().guard === "off") return false;
  if (!findBuiltinModule("node:async_hooks"))
    throw new AgentmaticError(
      "Unsupported",
      "The outbound guard needs node:async_hooks. Use Node, Deno or Bun, or turn it off.",
    );
  wrapMethodOnce(globalThis, "fetch", guardFetch);
  guardNodeHttp();
  guardUndici();
  return true;
}

const exemptViews: WeakMap<object, object> = new WeakMap();

/** Returns a view of a store whose requests the guard ignores. A store's region has checks of its own. */
export function exemptFromGuard<Store extends object>(store: Store): Store {
  const get = (_: Store, name: string | symbol) => {
    const member: unknown = Reflect.get(store, name);
    return typeof member === "function" ? (...args: unknown[]) => outsideRun(() => member.apply(store, args)) : member;
  };
  if (!exemptViews.has(store)) exemptViews.set(store, new Proxy(store, { get }));
  return exemptViews.get(store) as Store;
}

/** On Node, the `undici` package and references to the original `fetch` send through a global dispatcher. */
function guardUndici(): void {
  // Node creates the dispatcher when one of the fetch classes is first used.
  void new Headers();
  for (const version of [1, 2]) {
    const dispatcher: Dispatcher | undefined = Reflect.get(
      globalThis,
      Symbol.for(`undici.globalDispatcher.${version}`),
    );
    wrapMethodOnce(
      dispatcher,
      "dispatch",
      (dispatch) =>
        function (options, handler) {
          const error = options.origin && isGuarded() ? checkRequest(new URL(options.origin)).error : undefined;
          if (error) throw error;
          return dispatch.call(this, options, handler);
        },
    );
  }
}
