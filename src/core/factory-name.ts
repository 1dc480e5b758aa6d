/** Lets a message name the function with which the application created its `Leases`. */
import type { Store } from '../store.js'

export const storesOfConnect = new WeakSet<Store>()

export const factoryName = (store: Store): string => (storesOfConnect.has(store) ? 'connect' : 'createLeases')
