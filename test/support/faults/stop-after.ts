import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";
import { migrate } from "../migrate.ts";
import { chooseSeed, generator } from "../seed.ts";

export const stopped = new Error("The migration has stopped.");

/** Returns a view of the store on which every write of the migration fails with `stopped` once `count` have been made. */
export function stopAfter(saver: Saver, count: number): Saver {
  let left = count;
  let last: Promise<unknown> = Promise.resolve();
  // Writes take turns, so that none is still in flight after the failure.
  const write = <T>(call: () => Promise<T>) => {
    const result = last.then(() => (left-- > 0 ? call() : Promise.reject(stopped)));
    last = result;
    return result;
  };
  const { waits } = saver;
  return overrideMethods<Saver>(saver, {
    updateRun: (...args) => write(() => saver.updateRun(...args)),
    putDocument: (...args) => write(() => saver.putDocument(...args)),
    deleteDocument: (...args) => write(() => saver.deleteDocument(...args)),
    deleteRecords: (...args) => write(() => saver.deleteRecords!(...args)),
    waits: overrideMethods<Saver["waits"]>(waits, {
      send: (...args) => write(() => waits.send(...args)),
      replaceRun: (...args) => write(() => waits.replaceRun(...args)),
      replaceMessage: (...args) => write(() => waits.replaceMessage(...args)),
    }),
  });
}

/** Stops a migration after a random number of writes below `maxWrites`, and then lets another one finish. */
export async function migrateWithStop(
  saver: Saver,
  options: { readonly salt: number; readonly maxWrites: number; readonly wrap: (saver: Saver) => Saver },
): Promise<void> {
  const { salt, maxWrites, wrap } = options;
  const random = generator(1_000 * chooseSeed() + salt);
  await migrate(wrap(stopAfter(saver, Math.floor(random() * maxWrites)))).catch(
    (thrown: unknown) => thrown === stopped || Promise.reject(thrown),
  );
  await migrate(wrap(saver));
}
