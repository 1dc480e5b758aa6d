/** Runs code from the manual as a whole process, so that an uncaught error ends it. Arguments: URL, namespace, code. */
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../src/connect/index.js'
import { runExample } from '../repository/manual.js'

const [url, namespace, code] = process.argv.slice(2)
const leases = await connect(url, { namespace })
const report = (event: string) => console.log(JSON.stringify({ event }))
// As a web server would, this keeps the process running.
process.stdin.resume()

await runExample(code, { leases, report, once, sleep })
