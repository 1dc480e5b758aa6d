/** A job whose attempts end as a script says, on replicas that are replaced when they stop. */
import { once } from 'node:events'
import { SECOND } from './fleet.js'

export const DUE = Date.parse('2030-01-01T02:00Z')

/** `script` has a word for each attempt: `close`, `fail`, `die`, `hang` or `succeed`. Further attempts succeed. */
export function scriptedJob(fleet, script: string, options, { replaces = true } = {}) {
  const steps = script.split(' ')
  const alerts = []
  const onAlert = ({ outcome, attempt }) => void alerts.push(`${outcome} ${attempt}`)
  const work = async ({ signal }, { triggered }, self) => {
    const step = triggered ? 'succeed' : steps.shift()
    await self.sleep(SECOND)
    if (step === 'fail') throw new Error('the job failed')
    if (replaces && (step === 'close' || step === 'die')) boot()
    if (step === 'die') return self.kill()
    if (step === 'close') self.clock.timer(0, () => self.leases.close({ drainMs: SECOND }).catch(() => {}))
    if (step === 'close' || step === 'hang') await once(signal, 'abort')
  }
  function boot(more = {}, replicaOptions = {}) {
    const replica = fleet.replica(replicaOptions)
    replica.schedule({ cron: '0 2 * * *', onError() {}, onAlert, ...options, ...more }, work)
    return replica
  }
  const attempts = () => fleet.starts.filter(({ plannedAt }) => plannedAt === DUE).map(({ attempt }) => attempt)
  return { alerts, boot, attempts }
}
