/**
 * What may be lost if the server's machine crashes: nothing (`always`), a second or two (`everysec`), or everything
 * (`none`).
 */
export type Durability = "always" | "everysec" | "none";

/** Strongest first. */
export const durabilities: readonly Durability[] = ["always", "everysec", "none"];
