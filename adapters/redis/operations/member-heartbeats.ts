/** Records the heartbeats of cluster members (coordinators and peers). */

import { type Member, maxMembers } from "../../../src/run/store/run-store-interface.ts";
import { checkText } from "../codec/validate-values.ts";
import * as scripts from "../lua/member-heartbeats.ts";
import type { StoreContext } from "../store-context.ts";

export async function beat(store: StoreContext, memberId: string): Promise<number> {
  checkText("memberId", memberId);
  await store.ready();
  return Number(await store.client.run(scripts.beat, store.keys.members, [memberId, String(maxMembers)]));
}

export async function members(store: StoreContext): Promise<readonly Member[]> {
  await store.ready();
  const flat = (await store.client.run(scripts.listMembers, store.keys.members, [])) as readonly string[];
  return Array.from({ length: flat.length / 2 }, (_, at) => ({ id: flat[at * 2]!, beat: Number(flat[at * 2 + 1]) }));
}

export async function removeMember(store: StoreContext, memberId: string): Promise<void> {
  checkText("memberId", memberId);
  await store.ready();
  await store.client.run(scripts.removeMember, store.keys.members, [memberId]);
}
