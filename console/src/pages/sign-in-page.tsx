import type { ReactNode } from "react";
import { hasToken, setToken } from "../api/client.ts";
import { isOidcEnabled } from "../api/oidc-session.ts";
import { TextField, withFields } from "../components/form.tsx";
import { ErrorNotice } from "../components/notice.tsx";
import { OidcSignIn } from "../components/oidc-sign-in.tsx";
import logo from "../logo.svg";

export function SignInPage({ error }: { error: Error }): ReactNode {
  return (
    <main className="sign-in card">
      <form className="stack" onSubmit={withFields(({ token }) => setToken(token?.trim()))}>
        <h1 className="brand">
          <img src={logo} alt="" />
          Sign in to agentmatic
        </h1>
        <p className="muted">The console has your token's permissions. It forgets the token when you close this tab.</p>
        {hasToken && <ErrorNotice error={error} />}
        {isOidcEnabled && <OidcSignIn />}
        <TextField label="Access token" name="token" type="password" pattern=".*\S.*" required />
        <button type="submit" className={isOidcEnabled ? undefined : "primary"}>
          Sign in
        </button>
      </form>
    </main>
  );
}
