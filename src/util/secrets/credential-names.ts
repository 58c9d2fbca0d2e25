const credentialName =
  /(?:(?:api|private|secret.?access).?key|secret(?:.?key)?|password|(?:^|access|auth|api|bearer|refresh|security|session).?token|authorization)$/i;

/** Whether a field's name says that it holds a credential, as `apiKey`, `x-api-key` and `Authorization` do. */
export function isCredential(name: string, value: unknown): boolean {
  return typeof value === "string" && value !== "" && credentialName.test(name);
}

/** A library keeps its clients and requests under names that start with `_`. `_id` is data. */
export function isPublicName(name: string): boolean {
  return !name.startsWith("_") || name === "_id";
}
