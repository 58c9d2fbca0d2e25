/** Installs the outbound guard, which checks the connections of a pinned process and of runs that have a residency rule. */
import { AgentmaticError } from "../../../errors.ts";
import { findBuiltinModule } from "../../../util/optional-runtime-apis.ts";
import { wrapMethodOnce } from "../../../util/wrap-method-once.ts";
import { withoutAmbientRun } from "../../residency/ambient-run.ts";
import {
  isGuardChosen,
  type OutboundOptions,
  outboundSettings,
  overrideOutboundSettings,
} from "../../residency/outbound/outbound-settings.ts";
import type { ResidencyRule } from "../../run-record.ts";
import { isLangChainLoaded } from "../langchain/langchain-presence.ts";
import { guardFetch } from "./guard-fetch.ts";
import { guardNativeClients } from "./guard-native-clients.ts";
import { guardSockets } from "./guard-sockets.ts";
import { keepUndiciContext } from "./keep-undici-context.ts";

/**
 * Declares the regions of hosts and sets the outbound guard's mode, for this whole process. Call it before creating HTTP
 * clients, because some keep the `fetch` that they find. Disposing the result restores the previous settings.
 *
 * @throws `InvalidArgument` for an invalid option, or `Unsupported` for a guard in a runtime without `node:async_hooks`.
 * @example
 * configureOutbound({ guard: "enforce", hosts: { "llm.example.eu": "eu", "*.internal": "eu-west-1" } });
 */
export function configureOutbound(options: OutboundOptions = {}): Disposable {
  const override = overrideOutboundSettings(options);
  installOutboundGuard();
  return override;
}

/**
 * Installs the guard at startup, before HTTP clients keep the `fetch` that they find. A process without a region executes no run
 * with a rule, so by default its globals stay as they are. Throws `InvalidArgument` for an invalid variable.
 */
export function installOutboundGuardIn(region: string | undefined): void {
  if (isGuardChosen() || region) installOutboundGuard();
}

/**
 * Installs the guard if it is on, and returns whether it is. Each run with a rule calls this again, in case the
 * application has replaced `fetch` since.
 */
export function installOutboundGuard(): boolean {
  if (outboundSettings().guard === "off") return false;
  if (!findBuiltinModule("node:async_hooks")) {
    // `checkLangChainCalls` then refuses each node under a rule.
    if (!isGuardChosen()) return false;
    throw new AgentmaticError(
      "Unsupported",
      "The outbound guard needs node:async_hooks. Use Node, Deno or Bun, or turn it off.",
    );
  }
  wrapMethodOnce(globalThis, "fetch", guardFetch);
  guardSockets();
  guardNativeClients();
  // A pool that is created before the first run with a rule may never open another connection.
  keepUndiciContext();
  return true;
}

/** By what was needed: the guard, LangChain's checks, or both. An entry is undefined once its checks are installed. */
const preparations: Map<string, Promise<void> | undefined> = new Map();

/** Installs everything that a run with a rule needs. Returns a promise only if the run has to wait for that. */
export function prepareOutboundChecks(): Promise<void> | undefined {
  const needs = [installOutboundGuard(), isLangChainLoaded()] as const;
  const key = needs.join();
  if (!needs.includes(true) || preparations.has(key)) return preparations.get(key);
  const preparing = withoutAmbientRun(async () => {
    const { guardSharedClients } = await import("./guard-shared-clients.ts");
    await guardSharedClients(needs[0]);
    preparations.set(key, undefined);
  });
  preparations.set(key, preparing);
  return preparing;
}

/** A pinned process needs the same checks without any rule: only they see a request's model, or its target behind a proxy. */
export function prepareChecksFor(rule: ResidencyRule | undefined): Promise<void> | undefined {
  return rule || outboundSettings().guard === "pinned" ? prepareOutboundChecks() : undefined;
}

const exemptViews: WeakMap<object, object> = new WeakMap();

/** Returns a view of a store whose requests the guard ignores. A store's region has checks of its own. */
export function exemptFromGuard<Store extends object>(store: Store): Store {
  const get = (_: Store, name: string | symbol) => {
    const member: unknown = Reflect.get(store, name);
    return typeof member === "function"
      ? (...args: unknown[]) => withoutAmbientRun(() => member.apply(store, args))
      : member;
  };
  if (!exemptViews.has(store)) exemptViews.set(store, new Proxy(store, { get }));
  return exemptViews.get(store) as Store;
}
