/** Renders the one image recipe that `init` and `build` use. deploy/container/Containerfile shows its output. */
import { existsSync } from "node:fs";
import { basename, isAbsolute, join, posix } from "node:path";
import { invalid } from "../../src/errors.ts";
import { credentialNames, hasCredentialName, localStateNames } from "./excluded-files.ts";
import { denoConfigFiles, type Manifest, relativePosix } from "./package-layout.ts";
import { packageManagers } from "./package-managers.ts";
import type { ExternalPackage, ImagePlan } from "./plan-image.ts";

export interface RenderOptions {
  /** Whether credentials are already kept out of the build context. Otherwise a first stage removes them. */
  readonly isContextFiltered: boolean;
}

type Copy = (sources: readonly string[], target: string) => string;

const gitHookInstaller = /^(npx )?(husky|lefthook|simple-git-hooks)\b[^&;]*$/;

/** @throws `InvalidArgument` if a path has characters that a Dockerfile would interpret. */
export function renderDockerfile(plan: ImagePlan, { isContextFiltered }: RenderOptions): string {
  const copy: Copy = (sources, target) =>
    isContextFiltered
      ? `COPY ${copyArguments([...sources, target])}`
      : `COPY --from=source ${copyArguments([...sources.map((path) => posix.join("/source", path)), target])}`;
  const sections = [
    ["# Starts an agentmatic worker. The same image runs the server with the command `agentmatic serve`."],
    isContextFiltered ? [] : sourceStage(plan),
    [`FROM ${plan.baseImage}`, ...plan.dockerfileLines, ...installSteps(plan, copy)],
    startSteps(plan),
  ].filter((lines) => lines.length > 0);
  return `${sections.map((lines) => lines.join("\n")).join("\n\n")}\n`;
}

export function secretId(file: string): string {
  return file.replaceAll(".", "");
}

/** The arguments that building from an unfiltered context needs, in the working folder. */
export function manualBuildArguments({ root, workingFolder, buildSecrets, externalPackages }: ImagePlan): string {
  const from = (path: string) => quote(relativePosix(workingFolder, path) || ".");
  return [
    ...buildSecrets.map((file) => `--secret id=${secretId(file)},src=${from(join(root, file))}`),
    ...externalPackages.map((found) => `--build-context ${contextName(found)}=${from(found.selection.folder)}`),
    from(root),
  ].join(" ");
}

function sourceStage(plan: ImagePlan): string[] {
  const parts = [{ selection: plan.selection, contextPath: "" }, ...plan.externalPackages];
  const pathsOf = (kind: "files" | "credentials") =>
    parts.flatMap(({ selection, contextPath }) => selection[kind].map((name) => posix.join(contextPath, name)));
  const removed = [
    ...[...localStateNames, ...credentialNames].map((name) => `-iname '${name}'`),
    ...pathsOf("credentials").flatMap((path) => (hasCredentialName(path) ? [] : pathTest(path))),
  ];
  const kept = pathsOf("files").flatMap((path) => (hasCredentialName(path) ? `! ${pathTest(path)} ` : []));
  const tests = removed.map((test, index) => (index % 4 === 0 ? `\\\n    ${test}` : test)).join(" -o ");
  return [
    `# Build with: docker build --file THIS_FILE ${manualBuildArguments(plan)}`,
    "# This stage removes local state and credentials. Its layers are not part of the image.",
    `FROM ${plan.baseImage} AS source`,
    "WORKDIR /source",
    "COPY . .",
    ...plan.externalPackages.map((found) => {
      const source = found.manifest ? "." : basename(found.path);
      return `COPY --from=${contextName(found)} ${copyArguments([source, `${found.contextPath}/`])}`;
    }),
    `RUN find . \\( ${tests} \\\n  \\) ${kept.join("")}-prune -exec rm -rf {} + && chmod -R a+rX .`,
  ];
}

/** The `find` test for exactly this path. A Dockerfile cannot hold a line break, so a wildcard stands for it. */
function pathTest(path: string): string {
  const pattern = path.replace(/[*?[\\]/g, "\\$&").replace(/[\n\r]/g, "?");
  return `-path './${pattern.replaceAll("'", "'\\''")}'`;
}

function installSteps(plan: ImagePlan, copy: Copy): string[] {
  const { root, installInputs, toImagePath } = plan;
  const mounts = plan.buildSecrets.map(
    (file) => `--mount=type=secret,id=${secretId(file)},target=${quote(toImagePath(join(root, file)))} `,
  );
  // Package managers keep their caches in the home directory.
  const commands = ["export HOME=/tmp/install", ...installCommands(plan), "rm -rf /tmp/install"];
  const install = `RUN ${mounts.join("")}${commands.join(" \\\n  && ")}`;
  const copyAll = copy(["."], ".");
  return [
    ...(needsGit(plan) ? ["RUN apk add --no-cache git || (apt-get update && apt-get install --yes git)"] : []),
    ...(plan.runtime === "deno" ? ["ENV DENO_DIR=/deno-dir DENO_NO_UPDATE_CHECK=1"] : []),
    `WORKDIR ${quote(toImagePath(root))}`,
    ...plan.externalPackages.map(({ path, manifest, contextPath }) =>
      copy([manifest ? contextPath : `${contextPath}/${basename(path)}`], toImagePath(path)),
    ),
    // Installing before the sources are copied lets a code change reuse the layer.
    ...(installInputs
      ? [copy(manifestFiles(plan), "./"), ...installInputs.map((path) => copy([path], `./${path}`)), install, copyAll]
      : [copyAll, install]),
  ];
}

function manifestFiles({ packageManager, installation, selection }: ImagePlan): string[] {
  const { lockfiles } = packageManagers[packageManager];
  if (installation.lock === undefined) return ["package.json", `${lockfiles[0]}*`];
  return ["package.json", ...lockfiles.filter((name) => selection.files.includes(name))];
}

function needsGit({ runtime, manifest, installation }: ImagePlan): boolean {
  return (
    runtime === "node" && /"(git\+\w+|git|github):/.test(JSON.stringify(manifest.dependencies) + installation.lock)
  );
}

function installCommands(plan: ImagePlan): string[] {
  const { runtime, packageManager } = plan;
  const inImage = (path: string) => quote(plan.toImagePath(path));
  const commands: string[] = [];
  for (const { path, hasAbsoluteSpec, manifest } of plan.installation.localPackages) {
    if (hasAbsoluteSpec && path !== plan.toImagePath(path))
      commands.push(`mkdir -p ${quote(posix.dirname(path))}`, `ln -s ${inImage(path)} ${quote(path)}`);
    // The folder is copied as it was built, and its build tools are not installed.
    if (packageManager === "npm" && manifest?.scripts?.prepare)
      commands.push(`(cd ${inImage(path)} && ${npmDelete("scripts.prepare", manifest)})`);
  }
  if (runtime !== "deno" && gitHookInstaller.test(plan.manifest.scripts?.prepare ?? ""))
    commands.push(
      runtime === "bun" ? "bun pm pkg delete scripts.prepare" : npmDelete("scripts.prepare", plan.manifest),
    );
  commands.push(packageManagers[packageManager].installCommand(plan.installation));
  if (plan.denoEntryPoints.length > 0) {
    const entryPoints = plan.denoEntryPoints.map((entry) => (isAbsolute(entry) ? inImage(entry) : quote(entry)));
    commands.push(`deno install --node-modules-dir=auto --sloppy-imports --entrypoint ${entryPoints.join(" ")}`);
  }
  return [...commands, ...linkedFolderCommands(plan)];
}

/** Package managers leave the dependencies of a linked folder outside the project to that folder. */
function linkedFolderCommands({ runtime, packageManager, externalPackages, root, toImagePath }: ImagePlan): string[] {
  const linked = externalPackages.filter(
    ({ manifest, spec }) => manifest && (packageManager === "npm" || spec.startsWith("link:")),
  );
  if (runtime !== "node" || linked.length === 0) return [];
  const install = "npm install --omit=dev --legacy-peer-deps --no-audit --no-fund";
  return [
    ...linked.map(({ path, manifest }) => {
      const allowNpm = manifest?.devEngines ? `${npmDelete("devEngines", manifest)} && ` : "";
      return `(cd ${quote(toImagePath(path))} && ${allowNpm}${install})`;
    }),
    // Lets the folders find their peer dependencies.
    `ln -s ${quote(`${toImagePath(root)}/node_modules`)} /node_modules`,
  ];
}

/** Removes a field from package.json. Without `--force`, npm refuses if `devEngines` names another package manager. */
function npmDelete(field: string, { devEngines }: Manifest): string {
  return `npm pkg delete ${devEngines ? "--force " : ""}${field}`;
}

function startSteps(plan: ImagePlan): string[] {
  const { runtime, toImagePath } = plan;
  const moduleFolders = plan.packageFolders.map((folder) => `${toImagePath(folder)}/node_modules`);
  const path = runtime === "node" ? ` PATH=${moduleFolders.map((at) => quote(`${at}/.bin`)).join(":")}:$PATH` : "";
  return [
    ...(runtime === "node" ? [] : launchers(plan, moduleFolders)),
    ...(plan.workingFolder === plan.root ? [] : [`WORKDIR ${quote(toImagePath(plan.workingFolder))}`]),
    `ENV NODE_ENV=production${path} AGENTMATIC_GRAPHS="${checkPath(toImagePath(plan.module))}"`,
    ...plan.privacySettings.map((setting) => `ENV ${setting}`),
    "USER 1000:1000",
    "RUN agentmatic-worker --version",
    "EXPOSE 9090 9091",
    'ENTRYPOINT ["agentmatic-worker"]',
    'CMD ["--listen", "0.0.0.0:9090", "--metrics", "0.0.0.0:9091"]',
  ];
}

/** Gives Bun and Deno images the commands of a Node image, so that manifests need not know the runtime. */
function launchers(plan: ImagePlan, moduleFolders: readonly string[]): string[] {
  const command = plan.runtime === "bun" ? "bun --no-install" : denoCommand(plan);
  const candidates = moduleFolders.map((folder) => quote(`${folder}/agentmatic`));
  // A workspace's package manager may or may not hoist the package.
  const folder = candidates.length > 1 ? `"$(ls -dU ${candidates.join(" ")} 2>/dev/null | head -n 1)"` : candidates[0];
  return [
    "# The package's own commands would start Node.",
    "RUN for name in agentmatic agentmatic-worker; do \\",
    `    printf '#!/bin/sh\\nexec ${command} "%s" "$@"\\n' \\`,
    `      ${folder}/dist/bin/$name.js > /usr/local/bin/$name && chmod 755 /usr/local/bin/$name; \\`,
    "  done",
  ];
}

function denoCommand({ packageFolders, toImagePath }: ImagePlan): string {
  const configs = packageFolders.flatMap((folder) => denoConfigFiles.map((name) => join(folder, name)));
  const config = configs.find((path) => existsSync(path));
  const configFlag = config === undefined ? "" : ` --config ${quote(toImagePath(config))}`;
  return `deno run --allow-all --cached-only --node-modules-dir=manual${configFlag}`;
}

function contextName({ contextPath }: ExternalPackage): string {
  return `local-package-${posix.basename(contextPath)}`;
}

function copyArguments(paths: readonly string[]): string {
  return paths.map(checkPath).some((path) => /\s|^-/.test(path)) ? JSON.stringify(paths) : paths.join(" ");
}

/** Quotes a path for both the shell and Dockerfile instructions. */
function quote(path: string): string {
  return /^[\w@./+-]+$/.test(path) ? path : `"${checkPath(path)}"`;
}

function checkPath(path: string): string {
  if (!/["'`$\\\n\r]/.test(path)) return path;
  throw invalid("module", `${JSON.stringify(path)} has a quote, $, backslash or line break; rename it`);
}
