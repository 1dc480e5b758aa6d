/** The minimum ACL rules of the store. Keep them in sync with docs/stores/redis.md. */
export const LEAST_RIGHTS = [
  '~holdfast:*',
  '&holdfast:*',
  '+info',
  '+time',
  '+eval',
  '+evalsha',
  '+get',
  '+set',
  '+del',
  '+pttl',
  '+pexpire',
  '+scan',
  '+exists',
  '+hlen',
  '+hgetall',
  '+hmget',
  '+hset',
  '+hdel',
  '+publish',
  '+subscribe',
  '+unsubscribe',
] as const

/** The additional rules for a Cluster. */
export const RIGHTS_IN_CLUSTER = [
  '+cluster|slots',
  '+cluster|info',
  '+asking',
  '+spublish',
  '+ssubscribe',
  '+sunsubscribe',
] as const
