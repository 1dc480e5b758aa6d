/** The entry point of the worker processes that test holdfast. */
import { holdfastClient, openWorkerStore } from './holdfast-client.js'
import { serveWorker } from './serve.js'

serveWorker(async (config) => holdfastClient(await openWorkerStore(config), config))
