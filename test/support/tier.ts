/** Decides which tests `npm test` (the quick tier) and `npm run test:integration` run. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "./imports.ts";

/** The tier being run. Undefined under `npm run test:long` and plain `vitest`, which can run any file. */
const currentTier: string | undefined = process.env.AGENTMATIC_TEST_TIER || undefined;

/** True under `npm test`, where nothing from tools/ is available. */
export const isQuick: boolean = currentTier === "quick";

/** These folders need root or download models, so only `npm run test:deploy` and `npm run test:models` run them. */
const separateTiers = ["deploy", "models"];

const quickFolders = [
  "test/unit",
  "test/integration/features",
  "test/integration/compatibility",
  "test/simulation/cluster",
  "test/simulation/raft",
  "test/simulation/property",
];

/**
 * Returns whether a test file, given relative to the repository, belongs to the current run. The folder decides, unless
 * the file has a line `// @tier quick`, `// @tier integration` or `// @tier both`.
 */
export function isInCurrentTier(file: string): boolean {
  const separateTier = separateTiers.find((tier) => file.startsWith(`test/${tier}/`));
  if (separateTier || separateTiers.includes(currentTier ?? "")) return currentTier === separateTier;
  if (currentTier === undefined) return true;
  const declared = /^\/\/ @tier (quick|integration|both)$/m.exec(readFileSync(join(root, file), "utf8"))?.[1];
  const tier = declared ?? (quickFolders.some((folder) => file.startsWith(`${folder}/`)) ? "quick" : "integration");
  return tier === "both" || tier === currentTier;
}

/** Leaves cases that need a server or another tool out of `npm test`. Use it in files marked `@tier both`. */
export function integrationOnly<Case>(cases: readonly Case[]): readonly Case[] {
  return isQuick ? [] : cases;
}

/** Keeps `npm run test:integration` from repeating the cases that `npm test` runs. Use it in files marked `@tier both`. */
export function quickOnly<Case>(cases: readonly Case[]): readonly Case[] {
  return currentTier === "integration" ? [] : cases;
}

/** Test files share processes, except those with a line `// @isolate REASON`. */
export function needsOwnProcess(file: string): boolean {
  return /^\/\/ @isolate \S/m.test(readFileSync(join(root, file), "utf8"));
}

/** Returns whether a file replaces, reloads or tracks modules, or has a line `// @vitest-loader REASON`. */
export function needsVitestLoader(file: string): boolean {
  const pattern = /\bvi\.(mock|doMock|resetModules|dynamicImportSettled)\(|^\/\/ @vitest-loader \S/m;
  return pattern.test(readFileSync(join(root, file), "utf8"));
}
