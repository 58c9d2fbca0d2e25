/** The version in `package.json`. It is a constant, because a bundle has no manifest to read. */
export const packageVersion = "0.9.0";
