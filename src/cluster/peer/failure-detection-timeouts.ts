/**
 * Failure detection timeouts. A crashed leader is detected immediately by its closed connections, so these apply only
 * to partitions and frozen machines. They are deliberately long: a blocked event loop looks like a dead leader, and
 * every needless election pauses admission.
 */
import { invalid } from "../../errors.ts";
import type { Timing } from "./raft-driver.ts";

export const defaultHeartbeatMs = 200;
/** The minimum election timeout. Each follower waits a random time of up to twice this value to avoid split votes. */
const defaultElectionMs = 2000;
/**
 * The leader declares a process dead after this long without a message. It exceeds the election timeout, so an election
 * cannot trigger it.
 */
export const silenceTimeoutMs = 5000;
/** The leader declares a process dead if it disconnects and does not reconnect within this time. */
export const disconnectTimeoutMs = 1500;

const ticksPerHeartbeat = 2;

/** Converts milliseconds to Raft ticks. Throws `InvalidArgument` for values that would cause constant elections. */
export function resolveTiming(
  heartbeatMs: number = defaultHeartbeatMs,
  electionMs: number = defaultElectionMs,
): Timing {
  if (!(heartbeatMs >= 10 && heartbeatMs <= 10_000))
    throw invalid("heartbeatMs", `must be from 10 to 10000, got ${heartbeatMs}`);
  if (!(electionMs >= 5 * heartbeatMs && electionMs <= 100_000)) {
    throw invalid("electionMs", `must be from five heartbeats (${5 * heartbeatMs}) to 100000, got ${electionMs}`);
  }
  const tickMs = heartbeatMs / ticksPerHeartbeat;
  return { tickMs, heartbeatTicks: ticksPerHeartbeat, electionTicks: Math.round(electionMs / tickMs) };
}
