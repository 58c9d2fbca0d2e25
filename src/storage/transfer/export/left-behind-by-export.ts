import type { CollectionName } from "../../../run/store/collections.ts";
import { collectionPolicies } from "../../retention/collections/collection-policies.ts";
import { isOwnedPolicy } from "../../retention/collections/collection-policy.ts";

const exportedCollections: readonly string[] = ["thread", "residency", "turnfile"] satisfies CollectionName[];

/** The kinds of record that stay in the source of a thread's export or copy, named as in a personal export. */
export function leftBehindByExport(): string[] {
  const kinds = Object.entries(collectionPolicies).flatMap(([name, policy]) =>
    isOwnedPolicy(policy) && policy.export !== "omit" && !exportedCollections.includes(name)
      ? [policy.export.type]
      : [],
  );
  return ["run", "timer", ...new Set(kinds)];
}
