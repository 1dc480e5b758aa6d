import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { example } from '../../support/cli/example-host.js'
import type { cliFixture } from '../../support/cli/fixture.js'

/** Starts Prometheus with the example rules, and returns a function that evaluates a query. */
export async function startPrometheus(
  cli: ReturnType<typeof cliFixture>,
  discovery: object,
): Promise<(expr: string) => Promise<number[]>> {
  const config = {
    global: { evaluation_interval: '1s' },
    rule_files: [example('prometheus-alerts.yml')],
    scrape_configs: [{ job_name: 'app', scrape_interval: '500ms', ...discovery }],
  }
  writeFileSync(join(cli.directory, 'prometheus.yml'), JSON.stringify(config))
  const flags = ['--config.file=prometheus.yml', '--storage.tsdb.path=data', '--web.listen-address=127.0.0.1:0']
  const [, address] = await cli.spawn('prometheus', flags).waitForOutput(/address=(127\.0\.0\.1:[1-9]\d*)\s/)
  return async (expr) => {
    const response = await fetch(`http://${address}/api/v1/query?query=${encodeURIComponent(expr)}`)
    const { data } = (await response.json()) as { data: { result: { value: [number, string] }[] } }
    return data.result.map(({ value }) => Number(value[1]))
  }
}
