/** Queries Deno's permissions. On Node and Bun, everything is permitted. */

type Permission =
  | { readonly name: "net"; readonly host: string }
  | { readonly name: "run"; readonly command: string }
  | { readonly name: (typeof kinds)[number] };

interface PermissionStatus {
  readonly state: "granted" | "denied" | "prompt";
  /** Set if a `--deny-*` flag excludes a part of what is granted. */
  readonly partial: boolean;
}

interface WithDeno {
  readonly Deno?: { readonly permissions: Record<"querySync" | "requestSync", (of: Permission) => PermissionStatus> };
}

const kinds = ["read", "write", "net", "env", "run", "sys", "ffi", "import"] as const;

export function isPermitted(permission: Permission): boolean {
  const status = (globalThis as WithDeno).Deno?.permissions.querySync(permission);
  return !status || (status.state === "granted" && !status.partial);
}

/** Like `isPermitted`, but lets Deno ask the user in a terminal. */
export function requestPermission(permission: Permission): boolean {
  const status = (globalThis as WithDeno).Deno?.permissions.requestSync(permission);
  return !status || status.state === "granted";
}

export function hasAllPermissions(): boolean {
  return kinds.every((name) => isPermitted({ name }));
}
