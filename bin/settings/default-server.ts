/** Where `serve` and `dev` listen, and where the other commands look for them. */
export const defaultServer = "127.0.0.1:9095";
