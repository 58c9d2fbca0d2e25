/**
 * A bar sends the admissions of a run that are on their way back to the index, as their entry may be gone (decision 0027). In a
 * thread's head `bars` counts them, `barred` lists the runs of the latest, and `barredAt` is the second of the last. A bar whose
 * run is not listed holds for all runs.
 */
import { openSecondsMax } from "./indexes.ts";

/** With more bars than this between its two steps, an admission of any run begins anew. */
export const listedMax = 64;

/** `bar(run)`, or `bar()` for all runs. */
export const barring: string = `
local function bar(run)
  if run then
    local runs = cjson.decode(redis.call('HGET', H, 'barred') or '[]')
    if #runs >= ${listedMax} then table.remove(runs, 1) end
    table.insert(runs, run)
    redis.call('HSET', H, 'barred', cjson.encode(runs))
  else
    redis.call('HDEL', H, 'barred')
  end
  redis.call('HINCRBY', H, 'bars', 1)
  redis.call('HSET', H, 'barredAt', redis.call('TIME')[1])
end
`;

/** `isBarred(run, count)`: by one of the latest `count` bars. They last as long as an admission may be open. */
export const barred: string = `
local function isBarred(run, count)
  if count <= 0 then return false end
  local listed, at = unpack(redis.call('HMGET', H, 'barred', 'barredAt'))
  if at and tonumber(redis.call('TIME')[1]) - tonumber(at) >= ${openSecondsMax} then return false end
  local runs = cjson.decode(listed or '[]')
  if count > #runs then return true end
  for i = #runs - count + 1, #runs do
    if runs[i] == run then return true end
  end
  return false
end
`;
