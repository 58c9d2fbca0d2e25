/** Checks deploy/kubernetes against the Kubernetes schemas and the worker's operational requirements. */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, it, test } from "vitest";
import { defaultDrainMs } from "../../../adapters/host/options/worker-options.ts";
import { root } from "../../support/imports.ts";
import { kustomize, type Manifest, podOf, validateManifest } from "./manifests.ts";

const overlays = readdirSync(join(root, "deploy", "kubernetes", "overlays")).map((name) => `overlays/${name}`);
/** A worker exits within this time after draining. */
const stopGraceMs = 5_000;

function hasLabel(labels: object, [key, value]: readonly [string, unknown]): boolean {
  return Object.entries(labels).some(([name, actual]) => name === key && actual === value);
}

describe.each(["base", ...overlays])("%s", (folder) => {
  const manifests = kustomize(folder);
  const pod = podOf(manifests, folder === "overlays/peers" ? "StatefulSet" : "Deployment");
  const worker = pod.containers[0]!;

  it("conforms to the Kubernetes schemas", async () => {
    expect((await Promise.all(manifests.map(validateManifest))).flat()).toEqual([]);
  });

  it("has the documented ports, probes and names", () => {
    const address = [
      ["--listen", "0.0.0.0:9090"],
      ["--metrics", "0.0.0.0:9091"],
    ];
    expect(worker.args.flatMap((arg) => arg.split("=")).slice(0, 4)).toEqual(address.flat());
    expect(worker.ports!.map(({ containerPort }) => containerPort)).toEqual([9090, 9091]);
    expect(worker.readinessProbe!.httpGet).toEqual({ path: "/readyz", port: 9091 });
    expect(worker.livenessProbe!.httpGet).toEqual({ path: "/healthz", port: 9091 });
    expect(worker.env).toContainEqual({ name: "OTEL_EXPORTER_OTLP_ENDPOINT", value: "http://otel-collector:4318" });
    expect(manifests.find(({ kind }) => kind === "Service")).toMatchObject({
      metadata: { name: "agentmatic-worker" },
      spec: { clusterIP: "None" },
    });
  });

  it("requires tokens from a Secret, except in the trial overlay", () => {
    const hasTokens = folder !== "overlays/trial";
    expect(worker.args).not.toContain("--allow-unauthenticated");
    const path = worker.env.find(({ name }) => name === "AGENTMATIC_TOKENS")?.value;
    expect(path).toBe(hasTokens ? "/access/tokens" : undefined);
    const mount = worker.volumeMounts!.find(({ mountPath }) => path?.startsWith(`${mountPath}/`));
    const { secret } = pod.volumes.find(({ name }) => name === mount?.name) ?? {};
    expect(secret?.secretName).toBe(hasTokens ? "agentmatic-tokens" : undefined);
  });

  it("sets the worker's region from the pod's topology label", () => {
    const fieldPath = "metadata.labels['topology.kubernetes.io/region']";
    const value = /--region=(\S+)/.exec(worker.args.join(" "))?.[1];
    const source = value ? { value } : { valueFrom: { fieldRef: { fieldPath } } };
    expect(worker.env).toContainEqual({ name: "AGENTMATIC_REGION", ...source });
  });

  it("has a termination grace period that outlasts the drain", () => {
    const { seconds } = worker.lifecycle!.preStop.sleep;
    expect(pod.terminationGracePeriodSeconds * 1_000).toBeGreaterThan(seconds * 1_000 + defaultDrainMs + stopGraceMs);
  });

  it("has selectors that match only the worker pods", () => {
    const templates = manifests.flatMap(({ metadata, spec }) => {
      const { template } = (spec ?? {}) as { readonly template?: { readonly metadata: { readonly labels: object } } };
      return template ? [[metadata.name, template.metadata.labels] as const] : [];
    });
    const selected = manifests
      .filter(({ kind, metadata }) => kind !== "Namespace" && metadata.name === "agentmatic-worker")
      .flatMap(({ spec }) => [...JSON.stringify(spec).matchAll(/"(?:matchLabels|selector)":(\{"app[^{}]*\})/g)])
      .map(([, labels = ""]) => JSON.parse(labels) as object);
    expect(selected.length).toBeGreaterThan(5);
    for (const labels of selected) {
      const matched = templates.filter(([, actual]) => Object.entries(labels).every((pair) => hasLabel(actual, pair)));
      expect(matched.map(([name]) => name)).toEqual(["agentmatic-worker"]);
    }
  });

  it("runs its containers with least privilege", () => {
    expect(pod.securityContext).toMatchObject({ runAsNonRoot: true, seccompProfile: { type: "RuntimeDefault" } });
    for (const { securityContext } of [...pod.initContainers, ...pod.containers]) {
      const leastPrivilege = {
        allowPrivilegeEscalation: false,
        readOnlyRootFilesystem: true,
        capabilities: { drop: ["ALL"] },
      };
      expect(securityContext).toEqual(leastPrivilege);
    }
  });
});

test("base: has the documented number of replicas", () => {
  expect(kustomize("base").find(({ kind }) => kind === "Deployment")!.spec.replicas).toBe(12);
});

test("overlays with an autoscaler do not set replicas", () => {
  for (const folder of ["overlays/workers", "overlays/workers-keda", "overlays/eu-west-1"]) {
    expect(kustomize(folder).find(({ kind }) => kind === "Deployment")!.spec).not.toHaveProperty("replicas");
  }
});

test("eu-west-1: node affinity and namespaces match the worker's region", () => {
  const manifests = kustomize("overlays/eu-west-1");
  const { affinity, containers } = podOf(manifests);
  const region = containers[0]!.args.find((arg) => arg.startsWith("--region="))?.slice("--region=".length);
  const matchExpressions = [{ key: "topology.kubernetes.io/region", operator: "In", values: [region] }];
  const rule = { nodeSelectorTerms: [{ matchExpressions }] };
  expect(affinity).toEqual({ nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: rule } });
  const outside = manifests.filter(
    ({ kind, metadata }) => kind !== "Namespace" && !metadata.namespace?.endsWith(region!),
  );
  expect(outside).toEqual([]);
});

test("the validator detects wrong types, unknown fields and unknown kinds", async () => {
  const service = kustomize("base").find(({ kind }) => kind === "Service")!;
  const changed = (spec: object): Manifest => ({ ...service, spec: { ...service.spec, ...spec } });
  expect(await validateManifest(changed({ clusterIp: "None" }))).toEqual(["Service/spec/clusterIp: unknown field"]);
  expect(await validateManifest(changed({ ports: [{ port: "9090" }] }))).toEqual([
    expect.stringMatching(/port.*integer/s),
  ]);
  expect(await validateManifest({ ...service, kind: "Servize" })).toEqual(["v1 Servize: unknown kind"]);
});
