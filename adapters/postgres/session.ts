/**
 * One connection for one life. The driver speaks the protocol, but never dials by itself: it would do so without a pause,
 * carry the last connection's errors over, and leave a silent socket open for ever (docs/decisions/0025).
 */
import { connect, type Socket } from "node:net";
import postgres, { type Sql } from "postgres";
import { lost } from "./failure.ts";
import type { Place } from "./location.ts";

/** As the driver has read them from URL and environment; `socket` is the caller's own way to a server. */
export type Settings = Sql["options"] & {
  readonly socket?: ((settings: Settings) => Socket | Promise<Socket>) | undefined;
};

const closeTimeoutS = 5;

export class Session {
  readonly sql: Sql;
  #onEnd: (() => void) | undefined;
  #socket: Socket | undefined;
  #isDialled = false;

  /** Dials with its first statement. `onEnd` is called once, however it ends. */
  constructor(settings: Settings, place: Place, onEnd: () => void) {
    this.#onEnd = onEnd;
    const own = { ...settings, host: [place.host], port: [place.port] };
    this.sql = postgres({
      ...own,
      max: 1,
      fetch_types: false,
      target_session_attrs: undefined,
      parameters: {},
      shared: { retries: 0, typeArrayMap: {} },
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
    this.#socket?.destroy();
    onEnd?.();
  }

  async #dial(settings: Settings, place: Place): Promise<Socket> {
    if (this.#isDialled || this.isOver) throw lost("CONNECTION_CLOSED");
    this.#isDialled = true;
    const { path, socket } = settings;
    // The driver takes the name for TLS from the socket.
    this.#socket = socket
      ? await socket(settings)
      : Object.assign(connect(path ? { path } : { ...place, noDelay: true }), place);
    if (!this.isOver) return this.#socket;
    this.#socket.destroy();
    throw lost("CONNECTION_CLOSED");
  }
}
