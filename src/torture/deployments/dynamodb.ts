import type { Deployment } from './deployment.js'

export const launchDynamodb = (_ttlMs: number): Promise<Deployment> => Promise.reject(new Error('not available yet'))
