/** The vendor signs the time of sending and the body with a shared secret. */
import { createHmac, timingSafeEqual } from "node:crypto";

/** An older request may have been recorded and sent again by someone else. */
const maxAgeMs = 300_000;

export function sign(secret: string, sentAt: string, body: string): string {
  return createHmac("sha256", secret).update(`${sentAt}.${body}`).digest("hex");
}

export function isSigned(secret: string, headers: Headers, body: string): boolean {
  const sentAt = headers.get("x-sent-at") ?? "";
  const [given, expected] = [Buffer.from(headers.get("x-signature") ?? ""), Buffer.from(sign(secret, sentAt, body))];
  const isRecent = Math.abs(Date.now() - Number(sentAt)) < maxAgeMs;
  return isRecent && given.length === expected.length && timingSafeEqual(given, expected);
}
