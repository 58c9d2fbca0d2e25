import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import type { ItemScope, ItemsApi } from "../../run/api/thread-search-and-store-api.ts";
import { addStoreAdvice } from "../../run/errors/needs-app-error.ts";
import { zoneOf } from "../../run/ids.ts";
import { resolveMemoryScope, type ScopedRun } from "../../run/memory-scope.ts";
import { memoryUserOf, type Owner } from "../../run/owner.ts";
import { checkOutboundCall } from "../../run/residency/check-outbound-call.ts";
import { isGuardEnforced } from "../../run/residency/outbound/outbound-settings.ts";
import { allowsRegion } from "../../run/residency/rule.ts";
import type { Zones } from "../../run/residency/zones.ts";
import type { ResidencyRule } from "../../run/run-record.ts";
import { type Metrics, noMetrics } from "../../run/telemetry/metrics/metrics-interface.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { DocumentBackedStore } from "./document-backed-store.ts";
import { findTenant, findWriter } from "./find-run-owner.ts";
import { LongTermStore, type LongTermStoreOptions } from "./long-term-store.ts";

export interface StoreRun extends ScopedRun {
  /** Absent if the graph has no checkpointer. */
  readonly saver?: Saver | undefined;
  readonly ports: Pick<Ports, "clock" | "ids">;
  readonly threadId: string;
  readonly residency?: ResidencyRule | undefined;
  readonly zones?: Zones | undefined;
  readonly metrics?: Metrics;
}

/** Wraps each store call, so that the engine can check its lease and handle outages. */
export type StoreCallGuard = <T>(call: () => Promise<T>, access: "read" | "write") => Promise<T>;

export function storeForRun(
  run: StoreRun,
  guard: StoreCallGuard = (call) => call(),
  checkWriter?: () => Promise<void>,
  hooks?: Pick<LongTermStoreOptions, "inRun" | "aroundCall">,
): LongTermStore {
  const { saver, ports, threadId, residency, metrics = noMetrics } = run;
  // An item that a run reads can end up in its state, so its own rule must be at least as strict as the item's.
  const allows = (rule: ResidencyRule) => residency?.regions.every((region) => allowsRegion(rule, region)) ?? false;
  let writer: Owner;
  let owner: Pick<ItemScope, "tenant" | "user" | "protectsShared"> | undefined;
  const use = async <T>(access: "read" | "write", call: (store: ItemsApi) => Promise<T>): Promise<T> => {
    if (!saver) {
      const text = `ctx.store needs a store for its items; ${addStoreAdvice}`;
      throw new AgentmaticError("FailedPrecondition", text);
    }
    return await guard(async () => {
      if (!owner) {
        const tenant = await findTenant(saver, run);
        writer = await findWriter(saver, run, tenant);
        owner = { tenant, user: memoryUserOf(writer), protectsShared: writer.memoryScope === undefined };
      }
      if (access === "write" && !owner.user) checkSharedWrite(run);
      return await call(
        new DocumentBackedStore(saver, { ports, allows, zones: run.zones, residency, checkWriter, ...writer }),
      );
    }, access);
  };
  const items: ItemsApi = {
    getItem: (request) => use("read", (store) => store.getItem({ ...request, ...owner })),
    putItem: (request) => use("write", (store) => store.putItem({ ...request, ...owner })),
    deleteItem: (request) => use("write", (store) => store.deleteItem({ ...request, ...owner })),
    searchItems: (request) => use("read", (store) => store.searchItems({ ...request, ...owner })),
    listNamespaces: (request) => use("read", (store) => store.listNamespaces({ ...request, ...owner })),
  };
  const checkRegion = (region: string | undefined) => {
    // An `embed` function does not reveal its host, but the guard sees its requests.
    if (region === undefined && isGuardEnforced()) return;
    checkOutboundCall(residency, "The embedding model", region, metrics);
  };
  return new LongTermStore(items, { zone: zoneOf(threadId), checkRegion, ...hooks });
}

function checkSharedWrite(run: StoreRun): void {
  if (!run.needsUserForMemory || run.memoryScope === "tenant" || resolveMemoryScope(run) !== "user") return;
  const text =
    'user: this call has none, so every user could read what it remembers under memoryScope "user". Set the user option of durable(), as in user: (options) => options.userId. To share the memory, pass memoryScope: "tenant" to the call.';
  throw new AgentmaticError("FailedPrecondition", text, { details: { field: "user" } });
}
