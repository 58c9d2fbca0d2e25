/**
 * A masked slot is `id-HASH--N` instead of `id-HASH-N`, by which release 0.7 hid it from release 0.6. A step whose checkpoint
 * says `masked` keeps such slots until it ends. Only the calls that a node of the root graph makes itself have one. Namespaces never
 * do, because a subgraph's state may outlive the step.
 */

export function maskSlot(slot: string): string {
  return slot.replace(/-+(?=\d+$)/, "--");
}

export function unmaskSlot(slot: string): string {
  return slot.replace(/--(?=\d+$)/, "-");
}

/** Takes a slot, or the task ID of a call. */
export function hasMaskedSlot(id: string): boolean {
  return /id-[0-9a-f]{24}--\d/.test(id);
}
