/** Runs the container of `examples/kubernetes-crontab.yaml` as PID 1. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { ExampleHost, exampleText, parseYaml, withYaml } from '../../support/cli/example-host.js'
import { isolatedTest } from '../../support/cli/fixture.js'
import { waitForStatus } from '../../support/cli/jobs.js'
import { privileged } from '../../support/sqlite/hosts.js'
import { until } from '../../support/waiting/until.js'

isolatedTest(
  'the pod passes its probes, follows its ConfigMap and drains',
  async (cli) => {
    const documents = exampleText('kubernetes-crontab.yaml').split(/^---$/m).map(parseYaml)
    const [configMap, deployment] = JSON.parse(JSON.stringify(documents))
    const pod = deployment.spec.template.spec
    const [{ command, args, env, ports, volumeMounts, livenessProbe, readinessProbe }] = pod.containers
    assert.deepEqual(pod.volumes, [{ name: volumeMounts[0].name, configMap: configMap.metadata }])
    const host = new ExampleHost(cli, 'pod')
    host.write('crontab', configMap.data.crontab)
    host.command('backup', 'echo up; until [ -e "$D/go" ]; do sleep 0.1; done')
    const line = [...command, ...args]
      .join(' ')
      .replace(volumeMounts[0].mountPath, host.directory)
      .replace(`0.0.0.0:${ports[0].containerPort}`, '0')
    assert.ok(pod.terminationGracePeriodSeconds > 60 * Number(/--drain=(\d+)m/.exec(line)?.[1]))
    const running = host.start(`exec env -i PATH=/usr/local/bin:/usr/bin:/bin ${env[0].name}=${host.store} ${line}`)
    const [origin] = await running.waitForOutput(/http:\/\/127\.0\.0\.1:\d+/)
    for (const { httpGet } of [livenessProbe, readinessProbe]) {
      assert.equal(httpGet.port, ports[0].name)
      await until(httpGet.path, async () => (await fetch(origin + httpGet.path)).ok)
    }
    await waitForStatus(cli, 'invoices', () => true, { HOLDFAST_STORE: host.store })
    assert.doesNotMatch(running.stderr(), /HOLDFAST_CRONTAB/)
    host.write('crontab', configMap.data.crontab.replace('30 2 *', '* * * *'))
    await running.waitForOutput(/^\[backup\] up$/m)
    process.kill(Number(readFileSync(`/proc/${running.pid}/task/${running.pid}/children`, 'utf8')), 'SIGTERM')
    await running.waitForOutput(/waiting up to 10m/)
    assert.ok((await fetch(origin + livenessProbe.httpGet.path)).ok)
    host.write('go', '')
    const { code, stderr } = await running.ended
    assert.equal(code, 0)
    assert.match(stderr, /"backup" .* succeeded/)
  },
  { ...privileged, ...withYaml },
)
