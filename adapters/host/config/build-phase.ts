import { isBuildPhase } from "../../../src/util/is-build-phase.ts";
import { readEnvironmentVariable } from "../../../src/util/optional-runtime-apis.ts";
import { backgroundFromEnvironment } from "./background-setting.ts";

const buildScript = /^(pre|post)?(vercel-)?build(:|$)/;
/** Matches a framework's command, as a link in `node_modules/.bin` or a file of its package. */
const frameworkCommand = /\/node_modules\/(?:\.bin\/)?(vite|@?nux[it]|astro|react-router|@react-router(?=\/dev))(\/|$)/;
const buildSubcommand = /^(build|generate)$/;

export function isBuilding(): boolean {
  return findBuildEvidence() !== undefined;
}

/** Returns what shows that this process is a build, if anything. Only Next.js announces one. */
export function findBuildEvidence(): string | undefined {
  if (backgroundFromEnvironment()) return undefined;
  if (isBuildPhase()) return "NEXT_PHASE";
  // SvelteKit prerenders in a worker thread, which has arguments of its own.
  if (readEnvironmentVariable("SVELTEKIT_FORK")) return "SVELTEKIT_FORK";
  const script = readEnvironmentVariable("npm_lifecycle_event") ?? "";
  return buildScript.test(script) ? `the script ${script}` : findBuildCommand();
}

function findBuildCommand(): string | undefined {
  const [, program = "", ...args] = (globalThis as { process?: { argv?: string[] } }).process?.argv ?? [];
  const framework = frameworkCommand.exec(program.replaceAll("\\", "/"))?.[1];
  // In `vite preview --outDir build`, the word is an option's value.
  const subcommand = args.find((word, index) => !word.startsWith("-") && !/^-[^=]+$/.test(args[index - 1] ?? ""));
  return framework && buildSubcommand.test(subcommand ?? "")
    ? `${framework.replace("@", "")} ${subcommand}`
    : undefined;
}

/**
 * Creates a saver from the environment. A build usually lacks the store's variables, so there a failure is deferred: the
 * result's methods throw it, except for `setup` and `close`, which modules call at their top level.
 */
export function deferErrorDuringBuild<T extends object>({ prototype }: { readonly prototype: T }, create: () => T): T {
  try {
    return create();
  } catch (thrown) {
    if (!isBuildPhase()) throw thrown;
    const fail = () => Promise.reject(thrown);
    const skip = () => Promise.resolve();
    return { ...Object.fromEntries(methodNames(prototype).map((name) => [name, fail])), setup: skip, close: skip } as T;
  }
}

function methodNames(prototype: object): string[] {
  if (prototype === Object.prototype) return [];
  const own = Object.entries(Object.getOwnPropertyDescriptors(prototype))
    .filter(([name, { value }]) => name !== "constructor" && typeof value === "function")
    .map(([name]) => name);
  return [...own, ...methodNames(Object.getPrototypeOf(prototype))];
}
