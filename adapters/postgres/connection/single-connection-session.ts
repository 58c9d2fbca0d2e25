/**
 * A single connection that never reconnects. The driver's own reconnection has no backoff, carries errors over from the
 * previous connection, and never closes unresponsive sockets.
 */
import type { Socket } from "node:net";
import postgres, { type Sql } from "postgres";
import type { Ports } from "../../../src/ports.ts";
import { freshDriverState } from "./driver-workarounds.ts";
import { connectionError } from "./errors.ts";
import { openSocket, type SocketSettings } from "./open-socket.ts";
import type { HostPort } from "./url.ts";

/** Applies separately to connecting and to logging in. */
export const connectTimeoutMs = 3_000;
const closeTimeoutS = 5;

export class Session {
  readonly sql: Sql;
  /** The monotonic time after which the session must not be reused. */
  expiresAtMs: number;
  /** False if a pooler has dropped the settings that were sent at login, or none were. The pool sets it. */
  hasPlannerSettings = false;
  readonly #ports: Ports;
  #onEnd: (() => void) | undefined;
  #socket: Socket | undefined;
  #isDialled = false;
  #abortDial: (thrown: Error) => void = () => {};

  /** Connects on the first statement. `onEnd` is called exactly once, when the session ends for any reason. */
  constructor(settings: SocketSettings, address: HostPort, ports: Ports, onEnd: () => void) {
    const { max_lifetime: maxLifetime, pass } = settings;
    const lifetimeSeconds = typeof maxLifetime === "function" ? (maxLifetime as () => number)() : maxLifetime;
    this.expiresAtMs = lifetimeSeconds ? ports.clock.monotonicMs() + lifetimeSeconds * 1_000 : Number.POSITIVE_INFINITY;
    this.#ports = ports;
    this.#onEnd = onEnd;
    const hostSettings = { ...settings, host: [address.host], port: [address.port] };
    this.sql = postgres({
      ...hostSettings,
      max: 1,
      max_lifetime: 0,
      ssl: false,
      fetch_types: false,
      target_session_attrs: undefined,
      ...freshDriverState(),
      pass: () => this.#password(typeof pass === "function" ? pass : () => pass ?? ""),
      socket: () => this.#dial(hostSettings, address),
      onclose: () => this.destroy(),
    } as object);
  }

  get isClosed(): boolean {
    return this.#onEnd === undefined;
  }

  /** An idle session does not keep the process alive. The sockets of edge runtimes have no such setting. */
  setIdle(isIdle: boolean): void {
    if (isIdle) this.#socket?.unref?.();
    else this.#socket?.ref?.();
  }

  /** Waits a few seconds for an in-flight statement, then closes. */
  async close(): Promise<void> {
    this.setIdle(false);
    await this.sql.end({ timeout: closeTimeoutS });
    this.destroy();
  }

  /** Closes immediately. An in-flight statement fails with a connection error. */
  destroy(): void {
    const onEnd = this.#onEnd;
    this.#onEnd = undefined;
    this.#abortDial(connectionError("CONNECTION_CLOSED"));
    this.#socket?.destroy();
    onEnd?.();
  }

  async #dial(settings: SocketSettings, address: HostPort): Promise<Socket> {
    if (this.#isDialled || this.isClosed) throw connectionError("CONNECTION_CLOSED");
    this.#isDialled = true;
    const { promise, resolve, reject } = Promise.withResolvers<Socket>();
    this.#abortDial = reject;
    const cancel = this.#ports.timers.after(connectTimeoutMs, () => reject(connectionError("CONNECT_TIMEOUT")));
    openSocket(settings, address, (socket) => {
      this.#socket = socket;
      if (this.isClosed) socket.destroy();
    }).then(resolve, reject);
    return await promise.finally(cancel);
  }

  /**
   * Never resolves if the session has closed, because the driver would write to a missing socket and raise an unhandled
   * error.
   */
  async #password(pass: () => string | Promise<string>): Promise<string> {
    const password = await Promise.resolve()
      .then(pass)
      .catch(() => void this.destroy());
    if (password === undefined || this.isClosed || this.#socket?.destroyed) return new Promise(() => {});
    return password;
  }
}
