/** The entry point of the worker processes of `holdfast torture`. */

import { CLI_STYLE } from '../../src/cli/output/cli-style.js'
import { setMessageStyle } from '../../src/util/message-style.js'
import { holdfastClient, openWorkerStore } from '../torture/worker/holdfast-client.js'
import { serveWorker } from '../torture/worker/serve.js'

setMessageStyle(CLI_STYLE)
serveWorker(async (config) => holdfastClient(await openWorkerStore(config), config))
