/** Decides which of a project's files stay out of its image. */
import { lstatSync, readFileSync } from "node:fs";
import { basename } from "node:path";

/** Installed packages, history and local run data, at any depth. */
export const localStateNames: readonly string[] = [
  ...["node_modules", ".git", ".venv", ".pnp.*"],
  ...[".agentmatic", "agentmatic.db*", ".langgraph_api"],
];

/** Environment and credential files, at any depth. `*` is the only wildcard. */
export const credentialNames: readonly string[] = [
  ...[".env*", "*.env", ".dev.vars*", ".direnv", "*.tfvars", "*.tfstate*"],
  ...[".npmrc", ".netrc", ".pgpass", ".pypirc", ".git-credentials", ".vault-token", "kubeconfig"],
  ...[".ssh", ".aws", ".azure", ".kube", ".gnupg", ".secrets"],
  ...["*.pem", "*.key", "*.p8", "*.p12", "*.pfx", "*.jks", "id_rsa*", "id_ecdsa*", "id_ed25519*"],
  ...["*credentials.json", "service-account*.json", "client_secret*.json", "secrets.json", "secrets.y*ml"],
];

/** Package manager settings, which may hold a registry's token. */
export const registryConfigFiles: readonly string[] = [".npmrc", ".yarnrc", ".yarnrc.yml", "bunfig.toml"];

/** Key files have a few kilobytes, so larger files are not read. */
const maxInspectedBytes = 64 * 1024;
const sourceFile = /\.([cm]?[jt]sx?|map)$/;
/** Source folders have these names too, so they cannot be excluded at any depth. */
const secretPath = /(^|\/)(tokens|credentials|secrets|\.docker\/config\.json)$|^(secrets|credentials)\//;
const privateKey = /-----BEGIN [A-Z ]*PRIVATE KEY|"(private_key|refresh_token)"\s*:\s*"[^"\s]{40}/;
const registryCredential = /token|password|_auth|npmAuthIdent|:\/\/[^/\s]+:[^/\s]+@/i;
const localStatePattern = toRegExp(localStateNames);
const credentialPattern = toRegExp(credentialNames);

export function isLocalState(name: string): boolean {
  return localStatePattern.test(name);
}

export function hasCredentialName(relativePath: string): boolean {
  return relativePath.split("/").some((name) => credentialPattern.test(name));
}

/** Judges a file by its name and content. */
export function isCredentialFile(path: string, relativePath: string): boolean {
  if (sourceFile.test(path)) return hasCredentialName(relativePath);
  const stats = lstatSync(path);
  const isPem = path.endsWith(".pem");
  if (!isPem && (hasCredentialName(relativePath) || secretPath.test(relativePath))) return true;
  const text = stats.isFile() && (isPem || stats.size <= maxInspectedBytes) ? readFileSync(path, "latin1") : "";
  if (privateKey.test(text)) return true;
  // Stores and model endpoints need their CA certificates, which are public.
  if (isPem) return !/-----BEGIN (CERTIFICATE|PUBLIC KEY)-----/.test(text);
  return registryConfigFiles.includes(basename(path)) && registryCredential.test(text);
}

/** The same names as a .dockerignore, for builds that do not go through `agentmatic build`. */
export function renderDockerignore(): string {
  const anywhere = (names: readonly string[]) => names.map((name) => `**/${name}`).join("\n");
  return `${anywhere(localStateNames)}
*.db*

# Environment and credential files. To include one, add a line such as !certs/ca.pem at the end.
${anywhere(credentialNames)}
tokens
credentials
secrets
`;
}

function toRegExp(names: readonly string[]): RegExp {
  return new RegExp(`^(${names.map((name) => name.replaceAll(".", "\\.").replaceAll("*", ".*")).join("|")})$`, "is");
}
