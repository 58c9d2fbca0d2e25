/** Scripts for the heartbeats of cluster members. KEYS: the counters, and the members ordered by recency. */

const membersPrelude = `
local BEATS, RECENCY = KEYS[1], KEYS[2]
`;

/** Records a heartbeat and drops the stalest members above the limit. ARGV: member, member limit. */
export const beat: string = `${membersPrelude}
local count = redis.call('HINCRBY', BEATS, ARGV[1], 1)
local newest = redis.call('ZREVRANGE', RECENCY, 0, 0, 'WITHSCORES')
redis.call('ZADD', RECENCY, (tonumber(newest[2]) or 0) + 1, ARGV[1])
local excess = redis.call('ZCARD', RECENCY) - tonumber(ARGV[2])
if excess > 0 then
  for _, member in ipairs(redis.call('ZRANGE', RECENCY, 0, excess - 1)) do
    redis.call('HDEL', BEATS, member)
    redis.call('ZREM', RECENCY, member)
  end
end
return count
`;

/** Returns member-counter pairs, oldest heartbeat first. */
export const listMembers: string = `${membersPrelude}
local found = {}
for _, member in ipairs(redis.call('ZRANGE', RECENCY, 0, -1)) do
  found[#found + 1] = member
  found[#found + 1] = redis.call('HGET', BEATS, member)
end
return found
`;

/** ARGV: member ID. */
export const removeMember: string = `${membersPrelude}
redis.call('HDEL', BEATS, ARGV[1])
redis.call('ZREM', RECENCY, ARGV[1])
return 1
`;
