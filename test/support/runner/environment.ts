/** Restores a copy of `process.env`. Assigning the copy instead would break `vi.unstubAllEnvs` for later test files. */
export function restoreEnvironment(variables: NodeJS.ProcessEnv): void {
  for (const name of Object.keys(process.env)) if (!Object.hasOwn(variables, name)) delete process.env[name];
  Object.assign(process.env, variables);
}
