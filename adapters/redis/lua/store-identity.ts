/** Scripts that create and read the store's identity. KEYS: the meta hash. */

/** Creates the identity unless it exists, so the first concurrent caller wins. ARGV: format, id, zone, region. */
export const createIdentity: string = `
if redis.call('EXISTS', KEYS[1]) == 0 then
  redis.call('HSET', KEYS[1], 'format', ARGV[1], 'id', ARGV[2], 'zone', ARGV[3], 'region', ARGV[4])
end
return 1
`;

/** ARGV: format, the time of the migration. */
export const writeFormat: string = "return redis.call('HSET', KEYS[1], 'format', ARGV[1], 'migrated', ARGV[2])";

/** Sets the region of an existing store that has none. ARGV: region. */
export const setMissingRegion: string = `
if redis.call('HGET', KEYS[1], 'region') == '' then redis.call('HSET', KEYS[1], 'region', ARGV[1]) end
return 1
`;

/** The commands that the scripts use, with their minimum argument counts, for the ACL check. */
export const writeCommands: Readonly<Record<string, number>> = {
  HDEL: 2,
  HINCRBY: 3,
  HSET: 3,
  UNLINK: 1,
  ZADD: 3,
  ZREM: 2,
};
export const readCommands: Readonly<Record<string, number>> = {
  EXISTS: 1,
  HEXISTS: 2,
  HGET: 2,
  HMGET: 2,
  TIME: 0,
  ZCARD: 1,
  ZRANGE: 3,
  ZRANGEBYLEX: 3,
  ZRANGEBYSCORE: 3,
  ZREVRANGE: 3,
  ZREVRANGEBYLEX: 3,
  ZSCORE: 2,
};

/**
 * Returns [format, id, zone, region, time of migration], or a string listing the commands that the user's ACL denies. Redis does not roll
 * back a script that is denied halfway. Read-only users pass, since they cannot leave partial writes, and so do servers
 * without https://redis.io/docs/latest/develop/programmability/lua-api/#redis.acl_check_cmd.
 */
export const readIdentity: string = `
local denied, key = {}, KEYS[1]
local function isAnyAllowed(commands)
  local any = false
  for _, command in ipairs(commands) do
    local checked, allowed = pcall(function() return redis.acl_check_cmd(unpack(command)) end)
    if checked and not allowed then denied[#denied + 1] = command[1] else any = true end
  end
  return any
end
if isAnyAllowed(${toLuaCalls(writeCommands)}) then isAnyAllowed(${toLuaCalls(readCommands)}) else denied = {} end
if #denied > 0 then return table.concat(denied, ' ') end
return redis.call('HMGET', key, 'format', 'id', 'zone', 'region', 'migrated')
`;

/** Returns [seconds, microseconds]. Its key makes every process of a Redis Cluster ask the same node. */
export const readClock: string = "return redis.call('TIME')";

function toLuaCalls(commands: Readonly<Record<string, number>>): string {
  return `{${Object.entries(commands).map(([name, count]) => `{'${name}'${", key".repeat(count)}}`)}}`;
}
