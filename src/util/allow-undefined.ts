/**
 * The options `T` as functions accept them: an optional member may also be `undefined`, which means its default. This
 * differs from `T` only under `exactOptionalPropertyTypes`, where `T` itself stays exact, so that it can be spread
 * over defaults or given to `Required`.
 */
export type AllowUndefined<T> = { [K in keyof T]: undefined extends T[K] ? T[K] | undefined : T[K] }
