// Preloaded with --import to record a process's outbound connections and DNS lookups.
import dgram from "node:dgram";
import dns from "node:dns";
import { appendFileSync } from "node:fs";
import { isIP, Socket } from "node:net";

const file = process.env.AGENTMATIC_TEST_CONNECTIONS;
const record = (line) => appendFileSync(file, `${line}\n`);

const connect = Socket.prototype.connect;
Socket.prototype.connect = function (...args) {
  // Node's internal callers pass the arguments as an array.
  const [first, second] = Array.isArray(args[0]) ? args[0] : args;
  const { port = first, host = typeof second === "string" ? second : "localhost", path } = Object(first);
  if (!path) record(`tcp ${host}:${Number(port)}`);
  return connect.apply(this, args);
};

const send = dgram.Socket.prototype.send;
dgram.Socket.prototype.send = function (...args) {
  record("udp");
  return send.apply(this, args);
};

for (const module of [dns, dns.promises, dns.Resolver.prototype, dns.promises.Resolver.prototype]) {
  for (const name of Object.getOwnPropertyNames(module).filter((each) => /^(lookup|resolve|reverse)/.test(each))) {
    const original = module[name];
    module[name] = function (host, ...rest) {
      // Looking up an IP address sends no query.
      if (!isIP(host)) record(`dns ${host}`);
      return original.call(this, host, ...rest);
    };
  }
}
