import type { StoreAdapter } from './adapter.js'

export interface KubernetesDescription {
  readonly kind: 'kubernetes'
}

export const kubernetesAdapter = { schemes: {} } as unknown as StoreAdapter<KubernetesDescription>
