import { raceWaits } from "../../src/engine/graph/nodes/race-waits.ts";

/** Pauses a workflow even for less than a second, which `ctx.sleep` would spend in memory. */
export async function pauseBriefly(ctx: Parameters<typeof raceWaits>[0], ms = 1): Promise<void> {
  await raceWaits(ctx, { nap: { sleep: ms } });
}
