/** A project's configuration whose store kills the process before or after one of its writes. KILL_AT counts those moments from 0. */
import { openStore } from "../../../adapters/open-store/open-store-from-url.ts";
import { workflow } from "../../../src/mod.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";

const saver = await openStore(process.env.STORE!);
const { waits } = saver;
const access = saver.formatAccess!;
let remaining = Number(process.env.KILL_AT);

function killing<Args extends unknown[], Result>(write: (...args: Args) => Promise<Result>) {
  const pass = () => remaining-- === 0 && process.kill(process.pid, "SIGKILL");
  return async (...args: Args) => {
    pass();
    const result = await write(...args);
    pass();
    return result;
  };
}

export const graphs = [workflow("unused", async () => {})];
export const store: Saver = overrideMethods<Saver>(saver, {
  formatAccess: { open: access.open, write: killing(access.write) },
  putDocument: killing(saver.putDocument.bind(saver)),
  deleteDocument: killing(saver.deleteDocument.bind(saver)),
  updateRun: killing(saver.updateRun.bind(saver)),
  deleteRecords: killing(saver.deleteRecords!.bind(saver)),
  waits: overrideMethods(waits, {
    send: killing(waits.send.bind(waits)),
    replaceRun: killing(waits.replaceRun.bind(waits)),
    replaceMessage: killing(waits.replaceMessage.bind(waits)),
  }),
});
