import type { Deployment } from './deployment.js'

export const launchKubernetes = (_ttlMs: number): Promise<Deployment> => Promise.reject(new Error('not available yet'))
