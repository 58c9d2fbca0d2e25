/**
 * Divides free slots among coordinators without over-granting, so that they cannot all flood an idle worker. `turn`
 * rotates the remainder.
 */
export function divideSlots(free: number, coordinators: number, turn: number): readonly number[] {
  const each = Math.floor(free / coordinators);
  const remainder = free % coordinators;
  return Array.from({ length: coordinators }, (_, index) => each + ((index + turn) % coordinators < remainder ? 1 : 0));
}

/** Returns the rotation at which the coordinator at `index` is served first. */
export function turnOf(index: number, coordinators: number): number {
  return coordinators - index;
}

/**
 * Like `divideSlots`, but rounds down the permits of coordinators with no runs here and gives the rest to the busy
 * ones. Otherwise every run would cause a message to every coordinator.
 */
export function allocatePermits(free: number, busy: readonly boolean[], turn: number): readonly number[] {
  const parts = divideSlots(free, busy.length, turn);
  if (busy.length < 2) return parts;
  const coarse = parts.map((part, index) => (busy[index] ? part : floorToPowerOfTwo(part)));
  const left = free - coarse.reduce((sum, part) => sum + part, 0);
  const more = divideSlots(left, busy.filter(Boolean).length, 0);
  let next = 0;
  return coarse.map((part, index) => (busy[index] ? part + more[next++]! : part));
}

function floorToPowerOfTwo(part: number): number {
  return part === 0 ? 0 : 2 ** Math.floor(Math.log2(part));
}
