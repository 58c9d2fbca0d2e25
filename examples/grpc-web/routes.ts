import { AgentmaticError } from "agentmatic";
import { Hono } from "hono";
import { setCookie } from "hono/cookie";
import { parse } from "hono/utils/cookie";
import { app } from "./agentmatic.config.ts";

// Stands in for your own sign-in. It maps a session's secret to a customer's ID.
const sessions = new Map<string, string>();

const agents = app.handler({
  basePath: "/agents",
  access(headers) {
    const customer = sessions.get(parse(headers.get("cookie") ?? "").session ?? "");
    if (!customer) throw new AgentmaticError("Unauthenticated", "Sign in first.");
    // A tenant reaches only its own runs.
    return { subject: customer, tenant: customer, actions: ["read", "run"] };
  },
});

// The page needs no other method, so the others stay unreachable.
const paths = ["Submit", "Join", "Signal"].map((method) => `/agents/agentmatic.v1.RunService/${method}`);

export const routes = new Hono()
  .on("POST", paths, (c) => agents(c.req.raw))
  .post("/sign-in", (c) => {
    const session = crypto.randomUUID();
    sessions.set(session, crypto.randomUUID());
    setCookie(c, "session", session, { httpOnly: true, sameSite: "Strict" });
    return c.body(null, 204);
  });
