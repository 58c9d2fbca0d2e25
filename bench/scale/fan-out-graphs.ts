import { pbkdf2Sync } from "node:crypto";
import { importBuilt } from "../e2e/app/built-package.ts";

const { entrypoint } = await importBuilt("");

export type FanOut = { readonly count: number; readonly rounds: number };

/** Does a fixed amount of work, so that it takes longer on a shared core. */
export const hash = entrypoint("hash", ({ rounds }: Pick<FanOut, "rounds">) =>
  pbkdf2Sync("text", "salt", rounds, 8, "sha512").toString("hex"),
);

export const fanOut = entrypoint("fan-out", async ({ count, rounds }: FanOut, ctx) => {
  const digests = await Promise.all(Array.from({ length: count }, () => ctx.runChild(hash, { rounds })));
  return digests.length;
});
