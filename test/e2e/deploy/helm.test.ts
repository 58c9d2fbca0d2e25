/** The Helm chart must render the same objects as the Kustomize manifests, and reject invalid values. */
import { execFileSync } from "node:child_process";
import { cpSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Command } from "commander";
import { expect, it } from "vitest";
import { addServeFlags } from "../../../bin/server/serve-flags.ts";
import { oidcFrom } from "../../../bin/settings/oidc-options.ts";
import { queueFrom } from "../../../bin/settings/queue-flags.ts";
import { root } from "../../support/imports.ts";
import { createProject } from "../../support/project.ts";
import { kustomize, type Manifest, parseYaml, podOf, runTool, validateManifest } from "./manifests.ts";

const chart = join(root, "deploy", "helm", "agentmatic");

function template(...set: readonly string[]): Manifest[] {
  return parseYaml(runTool("helm", ["template", "agents", chart, ...set.flatMap((entry) => ["--set", entry])]));
}

/** Renders with a values file, because Helm parses its numbers differently from those in `--set`. */
function templateWithValues(values: object): Manifest[] {
  return parseYaml(runTool("helm", ["template", "agents", chart, "--values", "-"], JSON.stringify(values)));
}

function byKind(manifests: readonly Manifest[]): Readonly<Record<string, Manifest>> {
  return Object.fromEntries(manifests.map((entry) => [entry.kind, entry]));
}

it("passes helm lint and has the package's version", () => {
  runTool("helm", ["lint", "--strict", chart]);
  const { version } = JSON.parse(readFileSync(join(root, "package.json"), "utf8")) as { readonly version: string };
  const [chartMetadata] = parseYaml(readFileSync(join(chart, "Chart.yaml"), "utf8"));
  expect(chartMetadata).toMatchObject({ version, appVersion: version });
});

it.each([
  ["base", []],
  ["overlays/workers", ["autoscaling.by=hpa"]],
  ["overlays/workers-keda", ["autoscaling.by=keda"]],
  ["overlays/peers", ["peers.count=3"]],
])("renders the same objects as deploy/kubernetes/%s with %j", (folder, values) => {
  expect(byKind(template(...values))).toEqual(byKind(kustomize(folder)));
});

it("passes the queue limits to servers and peers", () => {
  const queue = { scope: "cluster", perKey: { concurrency: 2, waiting: 1_000_000, ratePerMinute: 60 } };
  const args = ["--queue-scope=cluster", "--key-concurrency=2", "--key-rate=60", "--key-waiting=1000000"];
  const manifests = templateWithValues({ queue, server: { enabled: true }, peers: { count: 3 } });
  for (const kind of ["Deployment", "StatefulSet"])
    expect(JSON.stringify(byKind(manifests)[kind])).toContain(JSON.stringify(args).slice(1, -1));
  const flags = addServeFlags(new Command()).parse(args, { from: "user" }).opts();
  expect(queueFrom(flags)).toEqual({
    scope: "cluster",
    perKey: { concurrency: 2, waiting: 1_000_000, rate: { perMinute: 60 } },
  });
});

it("renders the same Deployment spec as the eu-west-1 overlay", () => {
  const expected = byKind(kustomize("overlays/eu-west-1"));
  const { Deployment } = byKind(template("region=eu-west-1", "autoscaling.by=hpa"));
  expect(Deployment!.spec).toEqual(expected.Deployment!.spec);
});

it("renders valid manifests with secrets, extra arguments and environment variables", async () => {
  const more = [
    "tlsSecret=agents-tls",
    "tokensSecret=agents-tokens",
    "extraArgs={--slots=32}",
    "env[0].name=MODEL",
    "env[0].value=small",
  ];
  const manifests = template(...more, "region=eu-west-1", "image.tag=7");
  expect((await Promise.all(manifests.map(validateManifest))).flat()).toEqual([]);
  expect(JSON.stringify(manifests)).toContain('"--region=eu-west-1","--slots=32"');
});

it("runs the deploy check from the new image before an upgrade, if it is enabled", async () => {
  expect(byKind(template()).Job).toBeUndefined();
  const check = {
    enabled: true,
    allowNewStore: true,
    allow: ['new task "a, b"', "moved sleep"],
    extraArgs: ["--strict"],
  };
  const egress = { enabled: true, hosts: ["10.0.0.1:5432"] };
  const manifests = templateWithValues({ check, egress, region: "eu-west-1", image: { tag: "7" } });
  const { Job } = byKind(manifests);
  expect(await validateManifest(Job!)).toEqual([]);
  expect(Job!.metadata).toMatchObject({ annotations: { "helm.sh/hook": "pre-upgrade" } });
  expect(podOf(manifests, "Job", "agentmatic-check").containers[0]).toMatchObject({
    image: "agentmatic-worker:7",
    command: ["agentmatic", "check"],
    args: ["--strict", '--allow=new task "a, b"', "--allow=moved sleep", "--allow=new store"],
    env: expect.arrayContaining([{ name: "AGENTMATIC_REGION", value: "eu-west-1" }]),
  });
  const policy = manifests.find(({ metadata }) => metadata.name === "agentmatic-egress");
  expect(JSON.stringify(policy!.spec.podSelector)).toContain("agentmatic-check");
});

it("applies standard pod settings, and mounts volumes in the migration container too", async () => {
  const mount = { name: "ca", mountPath: "/ca" };
  const given = {
    imagePullSecrets: [{ name: "registry" }],
    serviceAccountName: "agents",
    nodeSelector: { disk: "ssd" },
    tolerations: [{ key: "agents", operator: "Exists" }],
    priorityClassName: "high",
  };
  const volumes = [{ name: "ca", configMap: { name: "ca" } }];
  const { StatefulSet } = byKind(templateWithValues({ ...given, volumes, volumeMounts: [mount], peers: { count: 5 } }));
  expect(await validateManifest(StatefulSet!)).toEqual([]);
  const spec = podOf([StatefulSet!], "StatefulSet");
  expect(spec).toMatchObject(given);
  expect(spec).toHaveProperty("volumes", expect.arrayContaining(volumes));
  for (const { volumeMounts } of [...spec.initContainers, ...spec.containers])
    expect(volumeMounts).toContainEqual(mount);
});

it("supports a region from the environment, and authentication without tokens", () => {
  const { containers, volumes } = podOf(
    templateWithValues({
      env: [{ name: "AGENTMATIC_REGION", value: "attic" }],
      tokensSecret: "",
      tlsSecret: "agents-tls",
    }),
  );
  const regions = containers[0]!.env.filter(({ name }) => name === "AGENTMATIC_REGION");
  expect(regions).toEqual([{ name: "AGENTMATIC_REGION", value: "attic" }]);
  expect(volumes.map(({ name }) => name)).toEqual(["tmp", "tls"]);
  expect(podOf(template("tokensSecret=")).volumes.map(({ name }) => name)).toEqual(["tmp"]);
});

it("renders large numbers from a values file without scientific notation", () => {
  const values = { image: { tag: 20251218 }, autoscaling: { by: "hpa", max: 1_000_000 } };
  const manifests = templateWithValues(values);
  expect(podOf(manifests).containers[0]!.image).toBe("agentmatic-worker:20251218");
  expect(byKind(manifests).HorizontalPodAutoscaler!.spec.maxReplicas).toBe(1_000_000);
});

it("adds monitoringLabels to the Prometheus Operator resources", () => {
  const { PodMonitor, PrometheusRule } = byKind(template("monitoring=true", "monitoringLabels.release=prometheus"));
  const labels = { "app.kubernetes.io/name": "agentmatic-worker", release: "prometheus" };
  expect([PodMonitor, PrometheusRule]).toMatchObject([{ metadata: { labels } }, { metadata: { labels } }]);
});

it("includes the alerts and dashboard unchanged if monitoring is enabled", async () => {
  const { PodMonitor, PrometheusRule, ConfigMap } = byKind(template("monitoring=true"));
  expect((await Promise.all([PodMonitor!, PrometheusRule!, ConfigMap!].map(validateManifest))).flat()).toEqual([]);
  const read = (...path: readonly string[]) => readFileSync(join(root, "deploy", ...path), "utf8");
  expect(PrometheusRule!.spec).toEqual(parseYaml(read("prometheus", "alerts.yaml"))[0]);
  expect(ConfigMap).toMatchObject({ data: { "agentmatic.json": read("grafana", "dashboard.json") } });
});

it.each([
  ["terminationGracePeriodSeconds=30", /terminationGracePeriodSeconds.*36/s],
  ["peers.count=2", /peers.*count/s],
  ["replica=3", /replica.*not allowed/s],
  ["extraArgs={slots}", /extraArgs/],
  ["extraArgs={--drain-ms=60000}", /terminationGracePeriodSeconds.* 71 .*--drain-ms=60000/],
  ["extraArgs={--metrics=0.0.0.0:80}", /extraArgs: .*--metrics/],
  ["extraArgs={--region=eu-west-1}", /extraArgs: .*--region.* region/],
  ["env[0].name=AGENTMATIC_STORE", /env: .*storeSecret/],
  ["autoscaling.min=50", /autoscaling\.min.*50.*autoscaling\.max.*48/],
  ["autoscaling.by=null", /autoscaling.*by/s],
  ["image.repository=agents:1", /image\/repository/],
  ["ingress.enabled=true,ingress.host=agents.example", /ingress.*server\.enabled/],
  ["server.enabled=true,ingress.enabled=true", /ingress\.host/],
  ["server.enabled=true,httpRoute.enabled=true", /httpRoute\.parentRefs/],
  ["httpRoute.requestTimeout=long", /requestTimeout/],
  ["envFrom[0].name=keys", /envFrom/],
  ["region=eu west", /region/],
  ["tlsSecret=Agents_TLS", /tlsSecret/],
])("rejects %s", (value, reason) => {
  expect(() => template(value)).toThrow(reason);
});

it("rejects autoscaling with peers", () => {
  expect(() => template("peers.count=3", "autoscaling.by=hpa")).toThrow(/peers.*autoscaling\.by=none/);
});

it("adds pod labels and annotations as strings, without changing the selector", () => {
  const name = { "app.kubernetes.io/name": "agentmatic-worker" };
  const values = {
    podLabels: { identity: true },
    podAnnotations: { "prometheus.io/scrape": false, config: '{"a":1}' },
  };
  expect(byKind(templateWithValues(values)).Deployment!.spec).toMatchObject({
    selector: expect.objectContaining({ matchLabels: name }),
    template: {
      metadata: {
        labels: { ...name, identity: "true" },
        annotations: { "prometheus.io/scrape": "false", "prometheus.io/port": "9091", config: '{"a":1}' },
      },
    },
  });
  expect(() => templateWithValues({ podLabels: { "app.kubernetes.io/name": "other" } })).toThrow(/podLabels/);
});

it("adds servers that reach the workers and stay in their region", async () => {
  const manifests = template("server.enabled=true", "region=eu-west-1", "monitoring=true");
  const servers = manifests.filter(({ metadata }) => metadata.name === "agentmatic-server");
  expect((await Promise.all(servers.map(validateManifest))).flat()).toEqual([]);
  expect(byKind(servers).Deployment!.spec.template).toMatchObject({
    metadata: { labels: { "agentmatic-client": "true" } },
  });
  const { affinity, containers } = podOf(manifests, "Deployment", "agentmatic-server");
  expect(affinity).toEqual(podOf(manifests).affinity);
  const { args, env } = containers[0]!;
  expect(addServeFlags(new Command().exitOverride()).parse(args, { from: "user" }).opts()).toMatchObject({
    dns: "agentmatic-worker.default.svc.cluster.local:9090",
    region: "eu-west-1",
  });
  expect(env.map(({ name }) => name)).toEqual(
    expect.arrayContaining(["AGENTMATIC_STORE", "AGENTMATIC_TOKENS", "AGENTMATIC_TOKEN_FILE"]),
  );
  // A variable would keep the old token after a rotation.
  expect(env.map(({ name }) => name)).not.toContain("AGENTMATIC_TOKEN");
});

it("passes the sign-in settings to the server, and none by default", () => {
  const oidcOf = (values: object) => {
    const manifests = templateWithValues({ server: { enabled: true, ...values } });
    const { args } = podOf(manifests, "Deployment", "agentmatic-server").containers[0]!;
    return oidcFrom(addServeFlags(new Command().exitOverride()).parse(args, { from: "user" }).opts(), {});
  };
  const client = { issuer: "https://login.example/staff", clientId: "console" };
  const oidc = {
    ...client,
    scopes: ["email", "groups"],
    claims: { roles: "groups", tenant: "https://example.com/org" },
    roles: { "Support: EU": ["read", "run"], auditors: ["read"] },
  };
  expect(oidcOf({ oidc })).toEqual(oidc);
  expect(oidcOf({ oidc: client })).toEqual(client);
  expect(oidcOf({})).toBeUndefined();
  expect(() => oidcOf({ oidc: { issuer: client.issuer } })).toThrow(/server\.oidc/);
});

it("puts servers in front of peers", () => {
  const manifests = JSON.stringify(template("server.enabled=true", "peers.count=3"));
  for (const flag of ["--peers=", "--dns="]) expect(manifests).toContain(flag);
});

it.each(["server.extraArgs={--listen=80}"])("rejects servers with %s", (value) => {
  expect(() => template("server.enabled=true", value)).toThrow(/execution error.*server\./);
});

it("passes envFrom to every container, and each its command", () => {
  const envFrom = [{ secretRef: { name: "model-keys" } }];
  const manifests = templateWithValues({
    envFrom,
    command: ["/worker"],
    server: { enabled: true, command: ["/serve"] },
  });
  const worker = [{ envFrom, command: ["/worker"] }];
  expect(podOf(manifests)).toMatchObject({ initContainers: worker, containers: worker });
  expect(podOf(manifests, "Deployment", "agentmatic-server").containers).toMatchObject([
    { envFrom, command: ["/serve"] },
  ]);
});

it("publishes the server through an Ingress and an HTTPRoute", async () => {
  const { Ingress, HTTPRoute } = byKind(
    templateWithValues({
      server: { enabled: true },
      ingress: { enabled: true, host: "agents.example", className: "traefik", tlsSecret: "tls", annotations: { a: 1 } },
      httpRoute: { enabled: true, parentRefs: [{ name: "public" }], hostnames: ["agents.example"] },
    }),
  );
  expect(await Promise.all([Ingress!, HTTPRoute!].map(validateManifest))).toEqual([[], []]);
  expect(Ingress!.spec).toMatchObject({ tls: [{ hosts: ["agents.example"] }], rules: [{ host: "agents.example" }] });
  expect(HTTPRoute!.spec.rules).toMatchObject([{ backendRefs: [{ name: "agentmatic-server", port: 9095 }] }]);
});

it.each([
  [{}, { request: "0s" }],
  [{ requestTimeout: null }, { request: "0s" }],
  [{ requestTimeout: "1h30m" }, { request: "1h30m" }],
  [{ requestTimeout: "" }, undefined],
])("gives an HTTPRoute with %j the timeouts %j", (values, timeouts) => {
  const httpRoute = { enabled: true, parentRefs: [{ name: "public" }], ...values };
  const { HTTPRoute } = byKind(templateWithValues({ server: { enabled: true }, httpRoute }));
  expect(HTTPRoute!.spec.rules).toEqual([{ backendRefs: expect.anything(), timeouts }]);
});

it("annotates the server's Service", () => {
  const serviceAnnotations = { "cloud.google.com/backend-config": '{"default":"agents"}', port: 9095 };
  const manifests = templateWithValues({ server: { enabled: true, serviceAnnotations } });
  const { Service } = byKind(manifests.filter(({ metadata }) => metadata.name === "agentmatic-server"));
  expect(Service!.metadata).toHaveProperty("annotations", { ...serviceAnnotations, port: "9095" });
});

it("lets a token in the env value replace the Secret's", () => {
  const manifests = template("server.enabled=true", "env[0].name=AGENTMATIC_TOKEN", "env[0].value=own");
  const { env } = podOf(manifests, "Deployment", "agentmatic-server").containers[0]!;
  expect(env.filter(({ name }) => /^AGENTMATIC_TOKEN(_FILE)?$/.test(name))).toEqual([
    { name: "AGENTMATIC_TOKEN", value: "own" },
  ]);
});

it("renders the same objects from the values of a chart without a server, as --reuse-values does", () => {
  const copy = createProject();
  cpSync(chart, copy, { recursive: true });
  writeFileSync(join(copy, "values.yaml"), execFileSync("git", ["show", "e90907e:./values.yaml"], { cwd: chart }));
  for (const values of [
    "server.enabled=true",
    "server.enabled=true,server.replicas=0,server.resources.limits.memory=2Gi",
  ])
    expect(parseYaml(runTool("helm", ["template", "agents", copy, "--set", values]))).toEqual(template(values));
});

it("gives workers and servers the settings for self-calls", () => {
  const values = ["server.enabled=true", "server.selfCallSecret=self"];
  const manifests = template(...values);
  for (const name of ["agentmatic-worker", "agentmatic-server"]) {
    const { env } = podOf(manifests, "Deployment", name).containers[0]!;
    expect(env.filter((variable) => variable.name.startsWith("AGENTMATIC_SELF_"))).toEqual([
      { name: "AGENTMATIC_SELF_KEY", valueFrom: { secretKeyRef: { name: "self", key: "key" } } },
      { name: "AGENTMATIC_SELF_URL", value: "http://agentmatic-server:9095/langgraph" },
    ]);
  }
  expect(() => template(...values, "tlsSecret=tls")).toThrow("needs server.selfCallUrl");
});
