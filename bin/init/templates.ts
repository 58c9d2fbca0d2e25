/** The kinds of project that `init` creates. */
import type { Toolchain } from "./toolchains.ts";

export type TemplateName = "chat" | "ai-sdk" | "api" | "next";

export interface Template {
  /**
   * Folders of `templates/`. A file replaces the one with the same name in an earlier folder, except that the lines of
   * `_env.example` and `_gitignore` add up.
   */
  readonly layers: readonly string[];
  /** Whether the project installs agentmatic from one file instead of a folder, if its runtime can. */
  readonly prefersTarball: boolean;
  readonly dependencies: Readonly<Record<string, string>>;
  /** Set if a framework on Node serves the project, in place of the runtime's own server and the container files. */
  readonly framework?: Framework;
}

export interface Framework extends Pick<Toolchain, "scripts" | "devDependencies"> {
  readonly packageName: string;
  /** The file in which the framework expects secrets. */
  readonly envFile: string;
}

const hono = { hono: "^5.0.8" };

export const templates: Readonly<Record<TemplateName, Template>> = {
  chat: { layers: ["common", "server", "json-api", "chat-api", "chat"], prefersTarball: true, dependencies: hono },
  "ai-sdk": {
    layers: ["common", "server", "chat-api", "chat", "ai-sdk"],
    prefersTarball: true,
    dependencies: { ...hono, ai: "^7.1.1" },
  },
  api: { layers: ["common", "server", "json-api"], prefersTarball: false, dependencies: hono },
  next: {
    layers: ["common", "chat-api", "next"],
    prefersTarball: true,
    dependencies: { "@ai-sdk/react": "^4.0.0", next: "^16.5.0", react: "^19.3.0", "react-dom": "^19.3.0" },
    framework: {
      packageName: "next",
      envFile: ".env.local",
      scripts: {
        dev: "next dev --hostname 127.0.0.1",
        build: "next build",
        start: "next start --hostname 127.0.0.1",
        worker: "agentmatic-worker --env-file .env.local",
        check: "agentmatic --env-file .env.local check",
        agentmatic: "agentmatic --env-file .env.local",
        test: "node --test",
      },
      devDependencies: { "@types/react": "^19.3.0", typescript: "^7.0.0" },
    },
  },
};

export function envFileOf({ framework }: Template): string {
  return framework?.envFile ?? ".env";
}
