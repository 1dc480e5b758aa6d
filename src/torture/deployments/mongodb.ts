import type { Deployment } from './deployment.js'

export const launchMongodb = (_ttlMs: number): Promise<Deployment> => Promise.reject(new Error('not available yet'))
