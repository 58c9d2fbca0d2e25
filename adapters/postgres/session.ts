/**
 * One connection for one life. The driver speaks the protocol, but never dials by itself: it would do so without a pause,
 * carry the last connection's errors over, and leave a silent socket open for ever (docs/decisions/0025).
 */
import type { Socket } from "node:net";
import postgres, { type Sql } from "postgres";
import type { Ports } from "../../src/ports.ts";
import { dial, type Settings } from "./dial.ts";
import { lost } from "./failure.ts";
import type { Place } from "./location.ts";

/** For the dial, and once more for the login. */
export const connectTimeoutMs = 3_000;
const closeTimeoutS = 5;

export class Session {
  readonly sql: Sql;
  /** Monotonic time from which it is not to be used again. */
  spentMs: number;
  readonly #ports: Ports;
  #onEnd: (() => void) | undefined;
  #socket: Socket | undefined;
  #isDialled = false;
  #endDial: (thrown: Error) => void = () => {};

  /** Dials with its first statement. `onEnd` is called once, however it ends. */
  constructor(settings: Settings, place: Place, ports: Ports, onEnd: () => void) {
    const { max_lifetime: life, pass } = settings;
    const lifeS = typeof life === "function" ? (life as () => number)() : life;
    this.spentMs = lifeS ? ports.clock.monotonicMs() + lifeS * 1_000 : Number.POSITIVE_INFINITY;
    this.#ports = ports;
    this.#onEnd = onEnd;
    const own = { ...settings, host: [place.host], port: [place.port] };
    this.sql = postgres({
      ...own,
      max: 1,
      max_lifetime: 0,
      ssl: false,
      fetch_types: false,
      target_session_attrs: undefined,
      parameters: {},
      shared: { retries: 0, typeArrayMap: {} },
      pass: typeof pass === "function" ? () => this.#password(pass) : pass,
      socket: () => this.#dial(own, place),
      onclose: () => this.destroy(),
    } as object);
  }

  get isOver(): boolean {
    return this.#onEnd === undefined;
  }

  /** Lets a statement that is under way come to its end, for some seconds. */
  async close(): Promise<void> {
    await this.sql.end({ timeout: closeTimeoutS });
    this.destroy();
  }

  /** A statement that is under way fails as lost. */
  destroy(): void {
    const onEnd = this.#onEnd;
    this.#onEnd = undefined;
    this.#endDial(lost("CONNECTION_CLOSED"));
    this.#socket?.destroy();
    onEnd?.();
  }

  async #dial(settings: Settings, place: Place): Promise<Socket> {
    if (this.#isDialled || this.isOver) throw lost("CONNECTION_CLOSED");
    this.#isDialled = true;
    const { promise, resolve, reject } = Promise.withResolvers<Socket>();
    this.#endDial = reject;
    const cancel = this.#ports.timers.after(connectTimeoutMs, () => reject(lost("CONNECT_TIMEOUT")));
    dial(settings, place, (socket) => {
      this.#socket = socket;
      if (this.isOver) socket.destroy();
    }).then(resolve, reject);
    return await promise.finally(cancel);
  }

  /** One that comes too late never comes: the driver would write it to a socket that it has no more, and throw at no one. */
  async #password(pass: () => string | Promise<string>): Promise<string> {
    const password = await Promise.resolve()
      .then(pass)
      .catch(() => void this.destroy());
    return password === undefined || this.isOver || this.#socket?.destroyed ? new Promise(() => {}) : password;
  }
}
