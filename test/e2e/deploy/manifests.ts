/** Renders deploy/ with kubectl and helm, and validates the output against the Kubernetes schemas. */
import { spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { root } from "../../support/imports.ts";
import { requirePackages, requireProgram } from "../../support/tools.ts";

/** The fields of a Kubernetes object that the tests read. */
export interface Manifest {
  readonly apiVersion: string;
  readonly kind: string;
  readonly metadata: { readonly name: string; readonly namespace?: string };
  readonly spec: Readonly<Record<string, unknown>>;
}

/** The parts of a Deployment or StatefulSet that decide how its processes run. */
export interface PodSpec {
  readonly terminationGracePeriodSeconds: number;
  readonly initContainers: readonly Container[];
  readonly containers: readonly Container[];
  readonly securityContext: Readonly<Record<string, unknown>>;
  readonly affinity?: unknown;
  readonly volumes: readonly {
    readonly name: string;
    readonly secret?: { readonly secretName: string; readonly items?: readonly { key: string; path: string }[] };
  }[];
}

export interface Container {
  readonly name: string;
  readonly image: string;
  readonly command?: readonly string[];
  readonly envFrom?: readonly { readonly secretRef: { readonly name: string } }[];
  readonly args: readonly string[];
  readonly env: readonly {
    readonly name: string;
    readonly value?: string;
    readonly valueFrom?: {
      readonly secretKeyRef?: { readonly name: string; readonly key: string };
      readonly fieldRef?: { readonly fieldPath: string };
    };
  }[];
  readonly ports?: readonly { readonly name: string; readonly containerPort: number }[];
  readonly startupProbe?: Probe;
  readonly readinessProbe?: Probe;
  readonly livenessProbe?: Probe;
  readonly lifecycle?: { readonly preStop: { readonly sleep: { readonly seconds: number } } };
  readonly securityContext: Readonly<Record<string, unknown>>;
  readonly volumeMounts?: readonly { readonly name: string; readonly mountPath: string }[];
}

export interface Probe {
  readonly httpGet: { readonly path: string; readonly port: number };
}

const tools = join(root, "tools", "kubernetes");
const load = createRequire(requirePackages("kubernetes"));

/** Parses every document in a YAML stream. */
export function parseYaml<T>(text: string): T[] {
  const { parseAllDocuments } = load("yaml") as {
    readonly parseAllDocuments: (text: string) => { readonly errors: Error[]; toJS(): T | null }[];
  };
  return parseAllDocuments(text).flatMap((document) => {
    if (document.errors[0]) throw document.errors[0];
    return document.toJS() ?? [];
  });
}

/** Renders a folder of deploy/kubernetes as `kubectl apply -k` would. */
export function kustomize(folder: string): Manifest[] {
  return parseYaml(runTool("kubectl", ["kustomize", join(root, "deploy", "kubernetes", folder)]));
}

/** Returns the tool's stdout, or throws an error with its output if it fails. */
export function runTool(name: "kubectl" | "helm", args: readonly string[], input = ""): string {
  const program = requireProgram("kubernetes", name);
  const { status, stdout, stderr } = spawnSync(program.path, args, {
    encoding: "utf8",
    input,
    env: { ...process.env, HELM_CONFIG_HOME: tools, HELM_CACHE_HOME: tools, HELM_DATA_HOME: tools },
  });
  if (status !== 0) throw new Error(`${name} ${args.join(" ")} failed:\n${stdout}${stderr}`);
  return stdout;
}

export function podOf(manifests: readonly Manifest[], kind = "Deployment", name = "agentmatic-worker"): PodSpec {
  const found = manifests.find((manifest) => manifest.kind === kind && manifest.metadata.name === name);
  if (!found) throw new Error(`no ${kind} ${name} among ${manifests.map((manifest) => manifest.kind).join(", ")}`);
  return (found.spec.template as { readonly spec: PodSpec }).spec;
}

/**
 * Returns a manifest's schema violations. The schemas allow extra properties, so any field that the validator never
 * read is reported as unknown.
 */
export async function validateManifest(manifest: Manifest): Promise<string[]> {
  const { apiVersion, kind } = manifest;
  const packages = [
    "kubernetes-models",
    "@kubernetes-models/gateway-api",
    "@kubernetes-models/keda",
    "@kubernetes-models/prometheus-operator",
  ];
  const file = packages
    .map((name) => join(tools, "node_modules", name, apiVersion, `${kind}.js`))
    .find((path) => existsSync(path));
  if (!file) return [`${apiVersion} ${kind}: unknown kind`];
  const models = (await import(pathToFileURL(file).href)) as Record<string, { prototype: { validate(): void } }>;
  const seen = new Set<string>();
  try {
    models[kind]!.prototype.validate.call(trackReads(manifest, "", seen));
  } catch (thrown) {
    return [`${kind}: ${(thrown as Error).message}`];
  }
  return unreadPaths(manifest, "", seen).map((path) => `${kind}${path}: unknown field`);
}

function trackReads<T extends object>(value: T, path: string, seen: Set<string>): T {
  return new Proxy(value, {
    get: (target, key) => {
      const inner: unknown = Reflect.get(target, key);
      if (typeof key !== "string") return inner;
      seen.add(`${path}/${key}`);
      return typeof inner === "object" && inner !== null ? trackReads(inner, `${path}/${key}`, seen) : inner;
    },
  });
}

function unreadPaths(value: unknown, path: string, seen: ReadonlySet<string>): string[] {
  if (typeof value !== "object" || value === null) return [];
  return Object.entries(value).flatMap(([key, inner]) =>
    seen.has(`${path}/${key}`) ? unreadPaths(inner, `${path}/${key}`, seen) : [`${path}/${key}`],
  );
}
