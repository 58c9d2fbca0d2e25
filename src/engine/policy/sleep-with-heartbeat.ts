/** Sleeps while sending heartbeats, so that an intentional wait does not trigger an idle timeout. */
import { type Ports, sleep } from "../../ports.ts";

export interface SleepContext {
  readonly ports: Pick<Ports, "clock" | "timers">;
  readonly signal: AbortSignal;
  /** Called periodically during the sleep. */
  readonly heartbeat: () => void;
}

const heartbeatMs = 500;

/** Resolves after `delayMs`, or rejects with the signal's reason as soon as it aborts. */
export async function sleepWithHeartbeat({ ports, signal, heartbeat }: SleepContext, delayMs: number): Promise<void> {
  const { clock, timers } = ports;
  const endMs = clock.monotonicMs() + delayMs;
  for (let leftMs = delayMs; leftMs > 0; leftMs = endMs - clock.monotonicMs()) {
    heartbeat();
    await sleep(timers, Math.min(leftMs, heartbeatMs), signal);
  }
  heartbeat();
}
