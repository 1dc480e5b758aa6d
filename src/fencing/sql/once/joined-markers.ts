import { AsyncLocalStorage } from 'node:async_hooks'

/**
 * The markers that the current item of `each()` has inserted through `join()`, together with their work. If their
 * transaction is rolled back, a bare `commit()` must not insert the item's marker again.
 */
export const joinedMarkers = new AsyncLocalStorage<Set<string>>()
