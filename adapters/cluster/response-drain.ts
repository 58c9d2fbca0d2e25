import { sleep, systemPorts } from "../../src/ports.ts";

const pollMs = 50;

/** Lets a closing cluster wait for the clients that are in the middle of a streamed response. */
export class ResponseDrain {
  #waitingClients = 0;
  readonly #release = (): void => void this.#waitingClients--;

  /** Counts a client while it awaits its next event. One that has stopped reading does not delay the shutdown. */
  track(read: Promise<unknown>): void {
    this.#waitingClients++;
    read.then(this.#release, this.#release);
  }

  async wait(drainMs: number): Promise<void> {
    const { clock, timers } = systemPorts;
    const untilMs = clock.monotonicMs() + drainMs;
    // The extra poll gives the last events time to reach their sockets.
    for (let wasBusy = false; (wasBusy || this.#waitingClients > 0) && clock.monotonicMs() < untilMs; ) {
      wasBusy = this.#waitingClients > 0;
      await sleep(timers, pollMs);
    }
  }
}
