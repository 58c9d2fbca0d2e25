/** Command-line options that parse and validate their value: addresses, integers, durations, times and sizes. */

import { InvalidArgumentError, Option } from "commander";
import { splitList } from "../../adapters/host/config/environment.ts";
import { parseAddress } from "../../adapters/host/network/address.ts";
import { parseTime } from "./parse-time.ts";

export const maxConnections = 1_000_000;
export const maxMs: number = 24 * 60 * 60 * 1000;
const maxDays = 36_500;
const unitsMs = { s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 } as const;
const unitsBytes = { K: 2 ** 10, M: 2 ** 20, G: 2 ** 30 } as const;

/** An option that takes HOST:PORT, or a port on the loopback interface. */
export function addressOption(flags: string, description: string): Option {
  return new Option(flags, description).argParser((text: string) => {
    try {
      const address = /^\d+$/.test(text) ? `127.0.0.1:${text}` : text;
      parseAddress("address", address);
      return address;
    } catch {
      throw new InvalidArgumentError("It must be HOST:PORT or PORT, with a port from 0 to 65535.");
    }
  });
}

/** An option that takes a whole number. */
export function integerOption(flags: string, description: string, max: number, min = 1): Option {
  return new Option(flags, description).argParser((text: string) => {
    const value = Number(text);
    if (!/^\d+$/.test(text) || value < min || value > max) {
      throw new InvalidArgumentError(`It must be a whole number from ${min} to ${max}.`);
    }
    return value;
  });
}

export function durationOption(flags: string, description: string): Option {
  return new Option(flags, description).argParser((text: string) => {
    const ms = parseDuration(text);
    if (ms === undefined) {
      throw new InvalidArgumentError(`It must be a number above 0 with s, m, h or d, at most ${maxDays}d.`);
    }
    return ms;
  });
}

/** An option that takes a date or an age, and yields milliseconds since the Unix epoch. */
export function timeOption(flags: string, description: string): Option {
  return new Option(flags, description).argParser((text: string) => {
    const agoMs = parseDuration(text);
    const dateMs = /^(\d+|\d{4}-\d\d)$/.test(text) ? Date.parse(text) : (parseTime(text) ?? Number.NaN);
    const atMs = agoMs === undefined ? dateMs : Date.now() - agoMs;
    // An age without its unit, such as 3650, would be taken for a year and select everything or nothing.
    const isPastYear = /^\d{4}$/.test(text) && atMs >= 0 && atMs <= Date.now();
    const lacksUnit = Number(text) > 0 && !isPastYear;
    if (Number.isNaN(atMs) || lacksUnit)
      throw new InvalidArgumentError("It must be a date such as 2026-01-31, or an age such as 7d.");
    return atMs;
  });
}

export function sizeOption(flags: string, description: string): Option {
  return new Option(flags, description).argParser((text: string) => {
    const [, number, unit] = /^(\d{1,9}(?:\.\d{1,3})?)([KMG])i?B?$/i.exec(text) ?? [];
    const bytes = Number(number) * unitsBytes[unit?.toUpperCase() as keyof typeof unitsBytes];
    if (!(bytes > 0)) throw new InvalidArgumentError("It must be a number above 0 with K, M or G.");
    return bytes;
  });
}

export function originsOption(): Option {
  const description = "allow browser requests (CORS) from these comma-separated origins, or * for all";
  return new Option("--origins <origins>", description).argParser((text) => splitList(text));
}

/** `90d`, `12h`, `30m` or `10s` as milliseconds; undefined for anything else. */
function parseDuration(text: string): number | undefined {
  const [, number, unit] = /^(\d{1,9})([smhd])$/.exec(text) ?? [];
  const ms = Number(number) * unitsMs[unit as keyof typeof unitsMs];
  return ms > 0 && ms <= maxDays * unitsMs.d ? ms : undefined;
}
