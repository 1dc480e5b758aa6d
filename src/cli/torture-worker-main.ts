/** The entry point of the worker processes of `holdfast torture`. */

import { setMessageStyle } from '../util/message-style.js'
import { holdfastClient, openWorkerStore } from '../verification/torture/worker/holdfast-client.js'
import { serveWorker } from '../verification/torture/worker/serve.js'
import { CLI_STYLE } from './output/cli-style.js'

setMessageStyle(CLI_STYLE)
serveWorker(async (config) => holdfastClient(await openWorkerStore(config), config))
