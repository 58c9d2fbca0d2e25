/** Finds the installed release of LangGraph.js, and says how to upgrade one that is too old. */
import { AgentmaticError } from "../../../src/errors.ts";
import { findBuiltinModule } from "../../../src/util/optional-runtime-apis.ts";

interface Manifest {
  readonly version?: string;
  readonly dependencies?: Readonly<Record<string, string>>;
  readonly devDependencies?: Readonly<Record<string, string>>;
}

const addCommandsByLockFile = [
  ["package-lock.json", "npm install"],
  ["pnpm-lock.yaml", "pnpm add"],
  ["yarn.lock", "yarn add"],
  ["bun.lock", "bun add"],
  ["bun.lockb", "bun add"],
] as const;
/** How far above the project a workspace's lock file is looked for. */
const maxWorkspaceDepth = 4;

const versions: Map<string, string | undefined> = new Map();

/** Returns the version that the file at this URL would import. It is unknown in bundles and edge runtimes. */
export function langGraphVersion(fileUrl: string = import.meta.url): string | undefined {
  if (!versions.has(fileUrl)) versions.set(fileUrl, readManifest("@langchain/langgraph/package.json", fileUrl).version);
  return versions.get(fileUrl);
}

/** @throws `FailedPrecondition` for LangGraph.js 0.x, with the command that upgrades the project of this langgraph.json. */
export function checkLangGraphVersion(configUrl?: string): void {
  const version = langGraphVersion(configUrl);
  if (!version?.startsWith("0.")) return;
  const { dependencies, devDependencies } = configUrl ? readManifest("./package.json", configUrl) : ({} as Manifest);
  // LangChain's other packages pin the major version of @langchain/core, so they must move together.
  const others = Object.keys({ ...dependencies, ...devDependencies }).filter((name) =>
    /^(@langchain\/[\w-]+|langchain)$/.test(name),
  );
  const required = ["@langchain/langgraph", "@langchain/core"];
  const packages = [...new Set([...required, ...others])].map(
    (name) => `${name}@${required.includes(name) ? 1 : "latest"}`,
  );
  const command = `${(configUrl && findAddCommand(configUrl)) ?? "npm install"} ${packages.join(" ")}`;
  const text = `@langchain/langgraph ${version} is installed, but hosting needs 1.0 or newer. Upgrade with: ${command}`;
  throw new AgentmaticError("FailedPrecondition", text, { details: { version, command } });
}

function findAddCommand(configUrl: string): string | undefined {
  const fs = findBuiltinModule<typeof import("node:fs")>("node:fs");
  for (let depth = 0; depth <= maxWorkspaceDepth; depth++) {
    for (const [lockFile, command] of addCommandsByLockFile)
      if (fs?.existsSync(new URL("../".repeat(depth) + lockFile, configUrl))) return command;
  }
  return undefined;
}

function readManifest(specifier: string, fileUrl: string): Manifest {
  try {
    return findBuiltinModule<typeof import("node:module")>("node:module")?.createRequire(fileUrl)(specifier) ?? {};
  } catch {
    return {};
  }
}
