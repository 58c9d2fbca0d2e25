/** A real Kubernetes API server and controllers on loopback. There is no kubelet, so pods stay pending. */
import { generateKeyPairSync, randomUUID } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type Container, type PodSpec, runTool } from "../../e2e/deploy/manifests.ts";
import { startEtcd } from "../../support/etcd/etcd.ts";
import { freePort } from "../../support/free-port.ts";
import { run, start } from "../../support/process.ts";
import { requireProgram } from "../../support/tools.ts";
import { until } from "../../support/wait.ts";
import type { ContainerSpec } from "./container-host.ts";

export interface ControlPlane extends AsyncDisposable {
  /** Creates a namespace that admits only pods of the `restricted` security standard. */
  createNamespace(name: string): Namespace;
}

export async function startControlPlane(): Promise<ControlPlane> {
  await using stack = new AsyncDisposableStack();
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-kubernetes-"));
  stack.defer(() => rmSync(folder, { recursive: true, force: true }));
  const etcd = stack.use(await startEtcd());
  const port = await freePort();
  const kubeconfig = writeCredentials(folder, port);
  const server = stack.use(
    await start(requireProgram("control-plane", "kube-apiserver").path, [
      `--etcd-servers=${etcd.servers[0]!.url}`,
      ...["--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none"],
      ...[`--secure-port=${port}`, `--cert-dir=${folder}`, `--token-auth-file=${folder}/tokens.csv`],
      ...[`--service-account-key-file=${folder}/sa.key`, `--service-account-signing-key-file=${folder}/sa.key`],
      ...["--service-account-issuer=https://kubernetes.default.svc", "--service-cluster-ip-range=10.96.0.0/24"],
    ]),
  );
  const kubectl = requireProgram("kubernetes", "kubectl").path;
  await until(async () => (await run(kubectl, [`--kubeconfig=${kubeconfig}`, "get", "--raw=/readyz"])).code === 0, {
    what: () => `the API server: ${server.output.slice(-2_000)}`,
    everyMs: 1_000,
    timeoutMs: 180_000,
  });
  stack.use(
    await start(requireProgram("control-plane", "kube-controller-manager").path, [
      ...[`--kubeconfig=${kubeconfig}`, "--leader-elect=false", "--secure-port=0"],
      "--controllers=deployment,replicaset,serviceaccount",
    ]),
  );
  const resources = stack.move();
  return {
    createNamespace(name) {
      const namespace = new Namespace(kubeconfig, name);
      namespace.kubectl("create", "namespace", name);
      namespace.kubectl("label", "namespace", name, "pod-security.kubernetes.io/enforce=restricted");
      return namespace;
    },
    [Symbol.asyncDispose]: () => resources.disposeAsync(),
  };
}

export class Namespace {
  readonly #kubeconfig: string;
  readonly #flags: readonly string[];

  constructor(kubeconfig: string, name: string) {
    this.#kubeconfig = kubeconfig;
    this.#flags = [`--kubeconfig=${kubeconfig}`, `--namespace=${name}`];
  }

  kubectl(...args: string[]): string {
    return runTool("kubectl", [...this.#flags, `--cache-dir=${this.#kubeconfig}.cache`, ...args]);
  }

  helm(...args: string[]): string {
    return runTool("helm", [...this.#flags, ...args]);
  }

  createSecret(name: string, data: Readonly<Record<string, string>>): void {
    const literals = Object.entries(data).map(([key, value]) => `--from-literal=${key}=${value}`);
    this.kubectl("create", "secret", "generic", name, ...literals);
  }

  /** Waits until a Service's selector matches `count` admitted pods. */
  podsOf(service: string, count: number): Promise<PodSpec[]> {
    const { selector } = this.#get<{ spec: { selector: object } }>("service", service).spec;
    const labels = Object.entries(selector).map((pair) => pair.join("="));
    const find = () => {
      const { items } = this.#get<{ items: { spec: PodSpec }[] }>("pods", `--selector=${labels}`);
      return items.length === count && items.map(({ spec }) => spec);
    };
    const what = () => `${count} pods of ${service}: ${this.kubectl("get", "events")}`;
    return until(find, { what, everyMs: 500, timeoutMs: 120_000 });
  }

  /** Returns the pod of a hook's Job as the API server admits it. Helm itself would wait for a kubelet to run it. */
  admitJob(chart: string, template: string, values: readonly string[]): PodSpec {
    const file = `${this.#kubeconfig}.job.yaml`;
    writeFileSync(file, this.helm("template", "agents", chart, `--show-only=${template}`, `--set=${values}`));
    return JSON.parse(this.kubectl("create", "--dry-run=server", "--output=json", `--filename=${file}`)).spec.template
      .spec;
  }

  /** Resolves a container's Secrets and volumes, as the kubelet does. */
  resolve({ volumes, securityContext }: PodSpec, container: Container): ContainerSpec {
    const env = Object.assign({}, ...(container.envFrom ?? []).map(({ secretRef }) => this.#secret(secretRef.name)));
    for (const { name, value = "", valueFrom: { secretKeyRef } = {} } of container.env)
      env[name] = secretKeyRef ? this.#secret(secretKeyRef.name)[secretKeyRef.key] : value;
    const files: Record<string, string> = {};
    const writable: string[] = [];
    for (const { name, mountPath } of container.volumeMounts ?? []) {
      const { secret } = volumes.find((volume) => volume.name === name)!;
      if (!secret) writable.push(mountPath);
      else
        for (const { key, path } of secret.items!)
          files[`${mountPath}/${path}`] = this.#secret(secret.secretName)[key]!;
    }
    const user = `${securityContext.runAsUser}:${securityContext.runAsGroup}`;
    return { entrypoint: container.command, args: container.args, env, files, writable, user };
  }

  #secret(name: string): Record<string, string> {
    const { data } = this.#get<{ data: Record<string, string> }>("secret", name);
    return Object.fromEntries(Object.entries(data).map(([key, value]) => [key, atob(value)]));
  }

  #get<Resource>(...args: string[]): Resource {
    return JSON.parse(this.kubectl("get", "--output=json", ...args));
  }
}

/** Returns the path of an administrator's kubeconfig. */
function writeCredentials(folder: string, port: number): string {
  const token = randomUUID();
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
  writeFileSync(join(folder, "sa.key"), privateKey.export({ type: "pkcs1", format: "pem" }));
  writeFileSync(join(folder, "tokens.csv"), `${token},admin,admin,system:masters\n`);
  const cluster = { server: `https://127.0.0.1:${port}`, "certificate-authority": join(folder, "apiserver.crt") };
  const config = {
    clusters: [{ name: "test", cluster }],
    users: [{ name: "admin", user: { token } }],
    contexts: [{ name: "test", context: { cluster: "test", user: "admin" } }],
    "current-context": "test",
  };
  writeFileSync(join(folder, "kubeconfig"), JSON.stringify(config));
  return join(folder, "kubeconfig");
}
