import { test } from 'node:test'

/** CI runs a sample of the files that match `isSampled` in `scripts/test/plan.ts`. The slow tier runs all of each. */
export const IS_SAMPLE = process.env.HOLDFAST_TEST_SAMPLE === '1'

/** In a sample, MongoDB stands for the three stores on the compare-and-swap engine. */
export const isSampledStore = (name: string): boolean => !IS_SAMPLE || !/^(?:kubernetes|dynamodb)/.test(name)

export const sampledStores = <T>(stores: Record<string, T>): [string, T][] =>
  Object.entries(stores).filter(([name]) => isSampledStore(name))

/** Defines a test that CI leaves to the slow tier. */
export const slowTest = IS_SAMPLE ? () => {} : test
