// Applies events to our core and to the oracle, and finds the first divergence.
import type { MemberId, ReadState } from "../../../../src/cluster/raft/types.ts";
import { Cluster } from "./cluster.ts";
import type { Event } from "./event.ts";
import type { Hints } from "./known-differences.ts";
import type { Oracle } from "./oracle.ts";
import { type View, viewOfOurs, viewOfTheirs } from "./state-view.ts";

export interface Difference {
  /** The events up to and including the one that caused the divergence. */
  readonly events: readonly Event[];
  readonly ours: string;
  readonly theirs: string;
}

/** Applies events to our core and records the results for comparison with the oracle. */
export class History {
  readonly cluster: Cluster = new Cluster();
  readonly events: Event[] = [];
  readonly #oracleInputs: (Event & Hints)[] = [];
  readonly #views: View[] = [];
  /** Once the core has thrown, further events are ignored. */
  hasThrown = false;
  /** The number of messages sent, by type. */
  readonly messages = new Map<string, number>();

  /** Skips events that do not apply. */
  apply(event: Event): void {
    if (this.hasThrown) return;
    try {
      const result = this.cluster.apply(event);
      if (!result) return;
      const { hints, output, refusal } = result;
      this.#record(event, hints, viewOfOurs(this.cluster.members.get(event.id)!, output, refusal));
      for (const { type } of output.messages) this.messages.set(type, (this.messages.get(type) ?? 0) + 1);
    } catch (error) {
      this.hasThrown = true;
      this.#record(event, {}, { text: `threw: ${(error as Error).message}`, reads: [] });
    }
  }

  #record(event: Event, hints: Hints, view: View): void {
    this.events.push(event);
    this.#oracleInputs.push({ ...event, ...hints });
    this.#views.push(view);
  }

  async compare(oracle: Oracle): Promise<Difference | undefined> {
    const oracleLines = await oracle.play(this.#oracleInputs);
    // Reads are tracked per member, because a follower may drop the leader's response.
    const readsAt = new Map<MemberId, Map<string, ReadState>>();
    for (const [at, ours] of this.#views.entries()) {
      const theirs = viewOfTheirs(oracleLines[at]!);
      const { id } = this.events[at]!;
      const reads = readsAt.get(id) ?? new Map<string, ReadState>();
      readsAt.set(id, reads);
      for (const read of ours.reads) reads.set(read.context, read);
      const problem = theirs.text !== ours.text ? theirs.text : findReadMismatch(theirs.reads, reads);
      if (problem) return { events: this.events.slice(0, at + 1), ours: ours.text, theirs: problem };
    }
    return undefined;
  }
}

/** Our core may confirm a read earlier, since any later heartbeat round counts, but the index must match. */
function findReadMismatch(theirs: readonly ReadState[], ours: ReadonlyMap<string, ReadState>): string | undefined {
  const mismatch = theirs.find(({ context, index }) => ours.get(context)?.index !== index);
  return (
    mismatch &&
    `confirmed read ${mismatch.context} at index ${mismatch.index}, ours at ${ours.get(mismatch.context)?.index}`
  );
}
