/** Canary secrets that a test can detect in any output, even in encoded form. */
import { randomBytes } from "node:crypto";

interface Form {
  readonly secret: string;
  readonly encoded: string;
  readonly text: string;
}

/** Shorter strings could match by chance. */
const minLength = 12;

export class CanarySecrets {
  readonly #forms: Form[] = [];

  /** Generates and tracks a secret with characters that URLs and JSON may escape. */
  plant(secret: string): string {
    const text = `Zq+/${randomBytes(12).toString("hex")}/k=`;
    this.add(secret, text);
    return text;
  }

  /** Tracks an existing secret. */
  add(secret: string, value: string | Uint8Array): void {
    const bytes = Buffer.from(value as string);
    const base64 = [0, 1, 2].map((offset) => base64At(bytes, offset));
    const forms = {
      hex: [bytes.toString("hex")],
      base64,
      base64url: base64.map((text) => text.replaceAll("+", "-").replaceAll("/", "_")),
      plain: typeof value === "string" ? [value] : [],
      "URL-encoded": typeof value === "string" ? [encodeURIComponent(value)] : [],
    };
    for (const [encoded, texts] of Object.entries(forms)) {
      for (const text of texts) {
        if (text.length < minLength) throw new Error(`The secret "${secret}" is too short to detect reliably`);
        this.#forms.push({ secret, encoded, text: text.toLowerCase() });
      }
    }
  }

  /** Lists the secrets found in `text`, such as `store password (base64)`. */
  findIn(text: string): string[] {
    const searched = text.toLowerCase();
    const found = this.#forms.filter((form) => searched.includes(form.text));
    return [...new Set(found.map(({ secret, encoded }) => `${secret} (${encoded})`))];
  }
}

/** Returns the part of the base64 encoding that does not depend on the surrounding bytes. */
function base64At(bytes: Uint8Array, offset: number): string {
  const text = Buffer.concat([Buffer.alloc(offset), bytes]).toString("base64");
  const whole = Math.floor(((offset + bytes.length) * 8) / 6);
  return text.slice(Math.ceil((offset * 8) / 6), whole);
}
