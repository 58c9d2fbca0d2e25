/** Records the heartbeats of cluster members (coordinators and peers). */
import { type Member, maxMembers } from "../../../src/run/store/run-store-interface.ts";
import { memberFields } from "../sql/member-heartbeats.ts";
import { nameRow, nameRows } from "../sql/rows.ts";
import { checkText } from "../sql/validate-values.ts";
import type { StoreContext } from "../store-context.ts";

export async function beat(store: StoreContext, memberId: string): Promise<number> {
  checkText("memberId", memberId);
  await store.ready();
  const [row] = await store.client.run(store.statements.beat, [memberId, maxMembers], { urgent: true });
  return Number(nameRow(["beat"], row).beat);
}

export async function members(store: StoreContext): Promise<readonly Member[]> {
  await store.ready();
  const rows = await store.client.run(store.statements.members, []);
  return nameRows(memberFields, rows).map(({ id, beat: count }) => ({ id: String(id), beat: Number(count) }));
}

export async function removeMember(store: StoreContext, memberId: string): Promise<void> {
  checkText("memberId", memberId);
  await store.ready();
  await store.client.run(store.statements.removeMember, [memberId]);
}
