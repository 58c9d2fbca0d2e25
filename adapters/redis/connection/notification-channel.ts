/** Thread notifications over Redis's `PUBLISH`. A cluster passes each message to all of its nodes, so any node will do. */

import type { NotificationChannel } from "../../../src/storage/checkpoint/thread-notifier.ts";
import { RedisConnection, type RedisConnectionOptions } from "./connection.ts";
import type { Transport } from "./transport-interface.ts";

export function notificationChannel(
  transport: Transport,
  name: string,
  options: RedisConnectionOptions,
): NotificationChannel {
  return {
    send: (message) => transport.command(["PUBLISH", name, message], "any"),
    async subscribe(onMessage, onClose) {
      const connection = new RedisConnection(options);
      await connection.subscribe(name, onMessage, onClose);
      return () => connection.end();
    },
  };
}
