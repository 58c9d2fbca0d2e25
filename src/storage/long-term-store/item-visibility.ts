/** Decides which stored items a caller may see. */

import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import type { Owned } from "../../run/owner.ts";
import { withCurrentZones } from "../../run/residency/rule.ts";
import { Zones } from "../../run/residency/zones.ts";
import type { ResidencyRule } from "../../run/run-record.ts";
import type { StoredDocument } from "../../run/store/document-store-interface.ts";
import { findSummary } from "../../run/store/document-summaries.ts";
import { langgraphTenant } from "../../run/store/langgraph-thread-ids.ts";
import { isOthersOldItem, peopleWhoWrote } from "./item-owners.ts";
import type { Partition } from "./item-partitions.ts";
import { decodeItemRecord, type ItemRecord, isExpired } from "./item-record.ts";
import type { ItemSummary } from "./item-summary.ts";

/** Who uses the store. */
export interface ItemAccess extends Owned {
  readonly ports: Pick<Ports, "clock" | "ids">;
  /** Whether an item with this residency rule may be read, replaced or deleted. */
  readonly allows: (rule: ResidencyRule) => boolean;
  /** An item that is bound to a zone follows its current definition. Default: the built-in zones. */
  readonly zones?: Zones | undefined;
  /** The rule that written items are bound to. */
  readonly residency?: ResidencyRule | undefined;
  /**
   * Throws if the writer may no longer write. It runs between reading an item's version and the conditional write, so a
   * successor's write either precedes the check or causes a conflict, which repeats the check.
   */
  readonly checkWriter?: (() => Promise<void>) | undefined;
}

/** Applies expiry, residency rules and the caller's own filters to stored items. */
export class ItemVisibility {
  readonly #access: ItemAccess;
  /** A scan meets the same few rules many times. */
  readonly #currentRules: Map<string, ResidencyRule> = new Map();

  constructor(access: ItemAccess) {
    this.#access = access;
  }

  async isExcluded({ saver, user, mayAccept }: Partition, key: string): Promise<boolean> {
    const summary = mayAccept && !user && (await findSummary<ItemSummary>(saver, key));
    if (!summary || mayAccept(summary)) return false;
    // Anyone may reuse the address of an expired item.
    return summary.expiresAtMs === undefined || summary.expiresAtMs > this.#access.ports.clock.wallMs();
  }

  /** Throws `NotFound` if `accepts` rejects the item, and `ResidencyViolation` if its rule excludes this user. */
  open(partition: Partition, document: StoredDocument | undefined): ItemRecord | undefined {
    const record = this.unexpired(document);
    if (record && !isAccepted(partition, record)) throw itemNotFound();
    if (!record?.residency || this.#access.allows(record.residency)) return record;
    const text =
      "The item has a residency rule. Use it from inside its regions, and in runs whose rule is at least as strict.";
    throw new AgentmaticError("ResidencyViolation", text, { details: { filter: "residency" } });
  }

  visible(partition: Partition, document: StoredDocument | undefined): ItemRecord | undefined {
    const record = this.unexpired(document);
    const isAllowed = record && (!record.residency || this.#access.allows(record.residency));
    return isAllowed && isAccepted(partition, record) ? record : undefined;
  }

  /**
   * Returns false for a memory that another user wrote before release 0.7. If no `memoryScope` is declared, it throws
   * `FailedPrecondition` instead, because the graph may rely on sharing that memory. An authorization handler overrides this check.
   */
  mayShow({ reader, tenant, accepts, protectsShared }: Partition, record: ItemRecord): boolean {
    if (!reader || accepts || tenant === langgraphTenant || !isOthersOldItem(record, reader)) return true;
    if (!protectsShared) return false;
    const text =
      'memoryScope: this read would return a memory that another user wrote before release 0.7. Declare memoryScope: "user" on the graph to leave such items out, or "tenant" to share them.';
    throw new AgentmaticError("FailedPrecondition", text, { details: { field: "memoryScope" } });
  }

  unexpired(document: StoredDocument | undefined): ItemRecord | undefined {
    const record = document && decodeItemRecord(document);
    if (!record || isExpired(record, this.#access.ports.clock.wallMs())) return undefined;
    return record.residency ? { ...record, residency: this.#currentRule(record.residency) } : record;
  }

  #currentRule(stored: ResidencyRule): ResidencyRule {
    const key = stored.regions.join();
    const rule = this.#currentRules.get(key) ?? withCurrentZones(stored, this.#access.zones ?? new Zones());
    this.#currentRules.set(key, rule);
    return rule;
  }
}

function isAccepted({ accepts, tenant, user }: Partition, record: ItemRecord): boolean {
  return accepts?.(record.item, { isPrivate: user !== undefined, writers: peopleWhoWrote(record, tenant) }) ?? true;
}

export function itemNotFound(): AgentmaticError {
  return new AgentmaticError("NotFound", "The item was not found.");
}
