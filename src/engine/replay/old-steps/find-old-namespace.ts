/** Positional replay kept the state of an invoked subgraph with `checkpointer: true` under the call's position. It stays there. */
import { decodeBody } from "../../../storage/checkpoint/format/checkpoint-body.ts";
import { checkpointQueryMax } from "../../../storage/checkpoint/saver.ts";
import { callStore } from "../../journal/infrastructure-error.ts";
import { startsWithNamedSlot } from "../../records/calls/slot.ts";
import type { SubgraphCall } from "../../scope/run-scope.ts";
import { refusal } from "../identity/problems.ts";
import { labelOf } from "./old-slots.ts";

/** Returns undefined if the call's own namespace applies. Throws `replay-mode-changed` if the old state may be another call's. */
export async function findOldNamespace(call: SubgraphCall): Promise<string | undefined> {
  const { ns, plan, scope, id } = call;
  const prefix = ns.slice(0, ns.lastIndexOf("/") + 1);
  // The slots of the tasks around the call, and then its own.
  const slots = ns.slice(prefix.length).split(".");
  if (!startsWithNamedSlot(slots[0]!.replace(/^~/, "")) || (await scope.journal.load(ns))) return undefined;
  const candidates = await listOldPositions(call, prefix);
  if (candidates.length === 0) return undefined;
  const numberOf = (slot: string) => Number(slot.slice(slot.lastIndexOf("-") + 1));
  if (slots.length === 1 && !candidates.some((position) => position.includes("."))) {
    const handlerMark = slots[0]!.startsWith("~") ? "~" : "";
    const numbered = candidates
      .filter((position) => /^~?\d+$/.test(position) && position.startsWith("~") === (handlerMark !== ""))
      .sort((a, b) => Number(a.slice(handlerMark.length)) - Number(b.slice(handlerMark.length)));
    const label = id && handlerMark + labelOf({ kind: "subgraph", name: plan.name, args: [] }, id);
    const position = label ? candidates.find((each) => each === label) : numbered[numberOf(slots[0]!)];
    if (position) return prefix + position;
    // A call that has gained an id could be any of the numbered ones.
    if (!label || numbered.length === 0) return undefined;
  } else if (candidates.length === 1 && id === undefined && slots.every((slot) => numberOf(slot) === 0))
    return prefix + candidates[0];
  const text = `graph "${plan.name}": a release before 0.7 stored its state under the position of a call, which may be another than this one. Invoke it as before, or rename the node to start without that state.`;
  throw refusal("replay-mode-changed", text);
}

/** Lists the positions at which the node has stored state for this graph. */
async function listOldPositions({ plan, scope }: SubgraphCall, prefix: string): Promise<string[]> {
  const positions: string[] = [];
  for (let after = prefix; ; ) {
    const query = { threadId: scope.threadId, afterSeq: 0, after, limit: checkpointQueryMax };
    const page = await callStore(scope.ports, () => scope.saver!.namespaces(query));
    const inNode = page.filter((ns) => ns.startsWith(prefix));
    for (const ns of inNode) {
      const position = ns.slice(prefix.length);
      if (position.includes("|") || startsWithNamedSlot(position.replace(/^~/, ""))) continue;
      const stored = await scope.journal.load(ns);
      // The first storage format did not record the graph.
      if (stored && (decodeBody(stored.checkpoint).call?.[0] ?? plan.name) === plan.name) positions.push(position);
    }
    if (inNode.length < checkpointQueryMax) return positions;
    after = inNode.at(-1)!;
  }
}
