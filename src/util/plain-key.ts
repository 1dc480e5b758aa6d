/** Maps leases to the keys that other Redis lock libraries use. */
import type { Key } from '../store.js'

export type PlainKeyMapping = (key: string, namespace: string) => string | undefined

/** Expands the value of the URL parameter `plain-key`. Other braces stay, so that `{{key}}` makes a hash tag. */
export const mappingFromTemplate =
  (template: string): PlainKeyMapping =>
  (key, namespace) =>
    template.replace(/\{(?:key|namespace)\}/g, (field) => (field === '{key}' ? key : namespace))

/** The keys of permits, readers and job records are never mapped. */
export const applyMapping = (mapping: PlainKeyMapping, { name, namespace }: Key): string | undefined =>
  /#holdfast-[a-z]+(?:-\d+)?$/.test(name) ? undefined : mapping(name, namespace)
