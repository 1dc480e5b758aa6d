/** The minimum ACL rules of the store. Keep them in sync with docs/stores/redis.md. */
export const MINIMUM_ACL = [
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
export const CLUSTER_ACL = [
  '+cluster|slots',
  '+cluster|info',
  '+asking',
  '+spublish',
  '+ssubscribe',
  '+sunsubscribe',
] as const
