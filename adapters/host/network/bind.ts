import { isIP, type Server } from "node:net";
import { AgentmaticError } from "../../../src/errors.ts";
import { requestPermission } from "../deno-permissions.ts";
import { type Address, formatAddress } from "./address.ts";

const reasons: Readonly<Record<string, string>> = {
  EADDRINUSE: "the address is already in use",
  EADDRNOTAVAIL: "the address does not belong to this machine",
  EACCES: "permission denied",
  ENOTFOUND: "the host name was not found",
  EAI_AGAIN: "the DNS lookup failed temporarily",
};

/** Starts listening and returns the address with the assigned port. Throws `FailedPrecondition` if binding fails. */
export function bind(server: Server, address: Address): Promise<Address> {
  return new Promise((resolve, reject) => {
    const onError = (error: NodeJS.ErrnoException) => {
      const reason = reasons[error.code ?? ""] ?? error.message;
      const message = `cannot listen on ${formatAddress(address)}: ${reason}`;
      reject(new AgentmaticError("FailedPrecondition", message, { cause: error }));
    };
    // Deno would throw this error where it cannot be caught.
    if (isIP(address.host) && !requestPermission({ name: "net", host: formatAddress(address) }))
      return onError(new Error(`Requires net access; add ${formatAddress(address).replace(/:0$/, "")} to --allow-net`));
    server.once("error", onError);
    server.listen({ host: address.host, port: address.port }, () => {
      server.off("error", onError);
      // Later errors concern single connections and must not crash the server.
      server.on("error", () => {});
      const bound = server.address();
      resolve({ host: address.host, port: typeof bound === "object" && bound ? bound.port : address.port });
    });
  });
}
