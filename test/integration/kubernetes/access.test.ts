/** Permissions, credentials, wrong settings and the CLI, against a real API server. */
import assert from 'node:assert/strict'
import { copyFileSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { kubernetesStore } from '../../../src/stores/kubernetes.js'
import { exampleText } from '../../support/cli/example-host.js'
import { cliFixture, MAIN, ONE_LINE } from '../../support/cli/fixture.js'
import { plainClaim } from '../../support/core/claims.js'
import { consumerTool } from '../../support/host/packaging.js'
import { call, kubernetesFixture } from '../../support/kubernetes/fixture.js'
import { privileged } from '../../support/sqlite/hosts.js'
import { until } from '../../support/waiting/until.js'

const fixture = await kubernetesFixture('--runtime-config=apps/v1=true')
const { server, api } = fixture
const cli = cliFixture()
const EXAMPLE = exampleText('kubernetes-deployment.yaml')
const VERBS = ['get', 'create', 'update', 'list', 'delete']
const claim = plainClaim('owner', { ttlMs: 120_000 })

async function apply(text: string, namespace: string) {
  for (const document of text.split(/^---$/m)) {
    const [, version = '', kind = ''] = /^apiVersion: (.*)\nkind: (.*)$/m.exec(document) ?? []
    const path = `/${version === 'v1' ? 'api' : 'apis'}/${version}/namespaces/${namespace}/${kind.toLowerCase()}s`
    await server.request('POST', `${path}?fieldValidation=Strict`, document, 'application/yaml')
  }
}

/** Applies the example to a new namespace, and returns the options of its service account. */
async function applyExample(without?: string) {
  const namespace = await fixture.namespace()
  const verbs = VERBS.filter((verb) => verb !== without)
  const text = without ? EXAMPLE.replace(`[${VERBS.join(', ')}]`, `[${verbs.join(', ')}]`) : EXAMPLE
  await apply(text, namespace.name)
  const options = { ...namespace.options, tokenFile: await fixture.tokenFile(namespace.name, 'relay') }
  const store = kubernetesStore({ ...server.options, ...options })
  const isAllowed = () => (without === 'get' ? listAll(store) : store.inspect(claim.key, call)).then(() => true)
  await until('the Role applies', isAllowed).finally(() => store.close())
  return { ...namespace, options }
}

async function listAll(store: ReturnType<typeof kubernetesStore>) {
  const keys = []
  for await (const { key } of store.list?.('default', '', call) ?? []) keys.push(key)
  return keys
}

test('the API server accepts the example of a crontab', async () => {
  await assert.doesNotReject(apply(exampleText('kubernetes-crontab.yaml'), (await fixture.namespace()).name))
})

describe('permissions', () => {
  test("the example's Role allows everything", async (t) => {
    const { options, names } = await applyExample()
    const store = fixture.store(t, options)
    assert.deepEqual((await store.probe(call)).findings, [])
    assert.deepEqual(await names(), [], 'the checks must leave nothing behind')
    const leases = fixture.leases(t, options)
    assert.deepEqual(await leases.run('report', () => listAll(store)), ['report'])
    assert.equal((await leases.once('report', { slot: 'first' }, () => {})).ran, true)
  })

  for (const verb of VERBS) {
    test(`a missing ${verb} is named`, async (t) => {
      const { options } = await applyExample(verb)
      const store = fixture.store(t, options)
      const message = new RegExp(`add the verb "${verb}" on leases.coordination.k8s.io`)
      if (verb === 'get') return assert.rejects(store.probe(call), { message })
      if (verb === 'create') assert.deepEqual(await listAll(fixture.store(t, options)), [])
      const { findings } = await store.probe(call)
      assert.equal(findings.length, 1, JSON.stringify(findings))
      assert.match(findings[0]?.message ?? '', message)
      const cycle = () => store.acquire(claim, call).then(() => store.release(claim, call))
      if (verb === 'create' || verb === 'update') return assert.rejects(cycle, { message, effect: 'none' })
      assert.equal((await cycle()).kind, 'released')
      if (verb === 'list') await assert.rejects(listAll(store), { message })
    })
  }

  test('a holder continues with a rotated token', async (t) => {
    const { name, options } = await applyExample()
    const store = fixture.store(t, options)
    const granted = await store.acquire(claim, call)
    assert.ok(granted.kind === 'granted')
    const renew = () => store.renew({ ...claim, fence: granted.fence }, call)
    writeFileSync(options.tokenFile, 'no-longer-valid')
    await assert.rejects(renew, { message: /refused the credentials \(401\)/, effect: 'none' })
    renameSync(await fixture.tokenFile(name, 'relay'), options.tokenFile)
    assert.equal((await renew()).kind, 'renewed')
  })
})

describe('refusals', () => {
  test('16 concurrent requests run the plugin for an expired credential once', async (t) => {
    const { name } = await fixture.namespace()
    const { KubeConfig } = await import(consumerTool('@kubernetes/client-node/dist/config.js'))
    const runs = join(server.home, 'plugin-runs')
    const status = { token: readFileSync(server.options.tokenFile, 'utf8'), expirationTimestamp: new Date(0) }
    const args = ['-c', 'printf x >> "$0"; printf %s "$1"', runs, JSON.stringify({ status })]
    const kubeConfig = new KubeConfig()
    kubeConfig.loadFromFile(fixture.kubeconfig(name, { exec: { command: 'sh', args } }))
    const store = kubernetesStore({ kubeConfig })
    t.after(() => store.close())
    const keys = Array.from({ length: 16 }, (_, n) => ({ ...claim.key, name: `k${n}` }))
    await Promise.all(keys.map((key) => store.peekRecord(key, { signal: new AbortController().signal })))
    assert.equal(readFileSync(runs, 'utf8'), 'x')
    assert.equal((await store.acquire(claim, call)).kind, 'granted')
  })

  test('a credential plugin that fails or hangs is run again', async (t) => {
    const { name } = await fixture.namespace()
    const ca = readFileSync(server.options.caFile)
    const faults = [() => Promise.reject(new Error('login failed')), () => new Promise(() => {})]
    const kubeConfig = {
      getCurrentCluster: () => server.options,
      applyToHTTPSOptions: async (options) => faults.shift()?.() ?? Object.assign(options, { ca }),
    }
    const store = kubernetesStore({ kubeConfig, kubernetesNamespace: name, tokenFile: server.options.tokenFile })
    t.after(() => store.close())
    await assert.rejects(store.peekRecord(claim.key, call), /login failed/)
    await assert.rejects(store.peekRecord(claim.key, { signal: AbortSignal.timeout(3_200) }))
    assert.deepEqual(await store.peekRecord(claim.key, call), [])
  })

  test("another client's keys do not use up a quota", async (t) => {
    const { name, options, names } = await fixture.namespace()
    const quotas = `/api/v1/namespaces/${name}/resourcequotas`
    const [hard, used] = ['14', '0'].map((count) => ({ 'count/leases.coordination.k8s.io': count }))
    const quota = await api('POST', quotas, { metadata: { name: 'few' }, spec: { hard } })
    await api('PUT', `${quotas}/few/status`, { ...quota, status: { hard, used } })
    const [a, b] = [fixture.leases(t, options), fixture.leases(t, options)]
    for (let n = 0; n < 6; n++) {
      await b.run(`b${n}`, { waitMs: 5_000 }, () => {})
      for (const key of [`a${n}`, `b${n}`]) await a.run(key, { waitMs: 5_000 }, () => {})
    }
    assert.equal((await names()).length, 12)
  })

  test('a wait outlasts a quota, whose error has a remedy', async (t) => {
    const { name, options } = await fixture.namespace()
    const quotas = `/api/v1/namespaces/${name}/resourcequotas`
    const hard = { 'count/leases.coordination.k8s.io': '0' }
    const quota = await api('POST', quotas, { metadata: { name: 'few' }, spec: { hard } })
    await api('PUT', `${quotas}/few/status`, { ...quota, status: { hard, used: hard } })
    const store = fixture.store(t, options)
    const isReported = async () => /exceeded quota/.test((await store.probe(call)).findings[0]?.message ?? '')
    await until('the quota applies', isReported)
    let creations = 0
    const front = await fixture.front(t, ({ method }, _, forward) =>
      method === 'POST' && ++creations === 4 ? api('DELETE', `${quotas}/few`).then(forward) : forward(),
    )
    const leases = fixture.leases(t, { ...options, server: front })
    await assert.rejects(leases.tryAcquire('k'), /exceeded quota.*; raise the ResourceQuota/)
    await leases.inspect('k')
    assert.equal(await leases.run('k', () => 'ran'), 'ran')
  })

  for (const [code, message] of [
    [400, 'admission webhook "policy.example" denied the request: no'],
    [422, "ValidatingAdmissionPolicy 'labels' with binding 'labels' denied request: no"],
  ] as const)
    test(`a policy's ${code} ends a wait`, async (t) => {
      const { options } = await fixture.namespace()
      const front = await fixture.front(t, ({ method }, response, forward) =>
        method === 'POST' ? response.writeHead(code).end(JSON.stringify({ kind: 'Status', message })) : forward(),
      )
      const leases = fixture.leases(t, { ...options, server: front })
      await leases.inspect('k')
      const signal = AbortSignal.timeout(20_000)
      await assert.rejects(leases.acquire('k', { signal }), /denied.*; exempt this account's Leases/)
    })
})

describe('wrong settings', () => {
  test('each gives a clear error and grants nothing', async (t) => {
    const { options, names } = await fixture.namespace()
    const answering = (status: number, body: string) =>
      fixture.front(t, (_, response) => response.writeHead(status).end(body))
    const withoutDate = await fixture.front(t, (_, __, forward) => forward(), { keepsDate: false })
    for (const [wrong, message] of [
      [{ server: `https://127.0.0.1:${await freePort()}` }, /at 127.0.0.1:\d+: connect ECONNREFUSED/],
      [
        { server: await answering(200, '<html>') },
        /\(HTTP 200\) is not from a Kubernetes API server; check the address/,
      ],
      [{ server: await answering(200, '{}') }, /is not from a Kubernetes API server/],
      [{ server: await answering(404, '{}') }, /\(HTTP 404\) is not from a Kubernetes API server/],
      [{ server: withoutDate }, /Date header/],
      [{ kubernetesNamespace: 'missing' }, /namespaces "missing" not found/],
      [{ caFile: undefined }, /certificate.*; set caFile \(ca in/],
      [{ caFile: '/dev/null' }, /certificate.*\/dev\/null is empty/],
      [{ tokenFile: '/dev/null' }, /the token file \/dev\/null is empty/],
      [{ tokenFile: undefined }, /no credentials were sent; set tokenFile/],
      [{ tokenFile: join(server.home, 'none') }, /cannot read .*none \(ENOENT\)/],
    ] as const) {
      const store = fixture.store(t, { ...options, ...wrong })
      await assert.rejects(store.acquire(claim, call), { name: 'StoreError', effect: 'none', message })
    }
    assert.deepEqual(await names(), [])
  })

  test('a missing namespace does not read as empty, and an existing one is checked once', async (t) => {
    const missing = fixture.store(t, { kubernetesNamespace: 'missing' })
    const message = /namespaces "missing" not found; create the namespace/
    await assert.rejects(listAll(missing), { message })
    await assert.rejects(missing.inspect(claim.key, call), { message })
    const { options, names } = await fixture.namespace()
    const methods: unknown[] = []
    const front = await fixture.front(t, ({ method }, _, forward) => {
      methods.push(method)
      forward()
    })
    const store = fixture.store(t, { ...options, server: front })
    assert.equal(await store.inspect(claim.key, call), null)
    assert.equal(await store.inspect(claim.key, call), null)
    assert.deepEqual([await listAll(store), await names()], [[], []])
    assert.deepEqual(methods, ['GET', 'POST', 'GET', 'GET'])
  })

  test('invalid options are rejected', () => {
    for (const [wrong, message] of [
      [{ namespace: 'default' }, /unknown option "namespace"/],
      [{ kubernetesNamespace: 'a/../b' }, /namespace must be at most 63 lowercase/],
      [{ kubernetesNamespace: undefined }, /kubernetesNamespace is required with server/],
      [{ server: `http://127.0.0.1:${server.port}` }, /must be an https:\/\/ URL/],
      [{ kubeConfig: 'config.yaml' }, /must be a KubeConfig/],
      [{ prunePlainNames: 'yes' }, /prunePlainNames must be/],
      [{ maxClockSkewMs: -1 }, /maxClockSkewMs must be/],
    ] as const)
      assert.throws(() => kubernetesStore({ ...server.options, ...(wrong as object) }), { message })
  })
})

describe('the CLI', () => {
  test('run, ls, show, revoke and doctor', async () => {
    const env = { HOLDFAST_STORE: server.url(server.port, (await fixture.namespace()).name) }
    const script = 'echo "fence $HOLDFAST_FENCE"; exec sleep 60'
    const holder = cli.start(['run', '--ttl=24s', '--label=the holder', 'job', '--', 'sh', '-c', script], { env })
    const [, fence] = await holder.waitForOutput(/fence (\d+)/)
    const waiter = cli.start(['run', '--ttl=1m', 'job', '--', 'echo', 'waiter ran'], { env })
    await waiter.waitForOutput(/"job" is held by the holder.*; waiting/)
    /** On a busy machine, the first call of a new process can time out. */
    async function succeed(...args: string[]) {
      let result = await cli.run(args, { env })
      for (let i = 0; i < 5 && result.code === 69; i++) result = await cli.run(args, { env })
      assert.equal(result.code, 0, result.stderr)
      return result.stdout
    }
    const shown = JSON.parse(await succeed('show', '--json', 'job'))
    assert.deepEqual([shown.state, shown.label, shown.fence], ['held', 'the holder', fence])
    assert.match(await succeed('ls'), /job .*the holder/)
    await succeed('revoke', 'job')
    assert.equal(await holder.exited, 76)
    assert.equal((await waiter.ended).stdout, 'waiter ran\n')
    assert.match(await succeed('doctor'), /^kubernetes namespace test-\d+ at 127.0.0.1:\d+/)
  })

  test('doctor fails in a namespace that does not exist', async () => {
    const { code, stdout } = await cli.run(['doctor', '--store', server.url(server.port, 'missing')])
    assert.equal(code, 69)
    assert.match(stdout, /namespaces "missing" not found/)
  })

  test('says what is missing outside a pod', async () => {
    for (const [url, message] of [
      ['kubernetes://', /not in a Kubernetes pod .*\?kubeconfig=PATH/],
      [`kubernetes://?kubeconfig=${fixture.kubeconfig('default')}`, /npm install @kubernetes\/client-node"/],
    ] as const) {
      const { code, stderr } = await cli.run(['run', '--store', url, 'k', '--', 'true'])
      assert.equal(code, 69, stderr)
      assert.match(stderr, ONE_LINE)
      assert.match(stderr, message)
    }
  })

  test('reads a kubeconfig file with the official client, including its tokenFile', async () => {
    const { name, names } = await fixture.namespace()
    const env = { NODE_PATH: join(consumerTool('@kubernetes/client-node'), '../..') }
    const url = `kubernetes://?kubeconfig=${fixture.kubeconfig(name, { tokenFile: 'token' })}&context=test`
    const { code, stderr } = await cli.run(['run', '--store', url, '--ttl=1m', 'job', '--', 'true'], { env })
    assert.deepEqual([code, stderr], [0, ''])
    assert.deepEqual(await names(), ['job'])
  })

  test('doctor explains --namespace, and run accepts it without a warning', async () => {
    const { name } = await fixture.namespace()
    const store = `--store=${server.url(server.port, name)}`
    const note = /--namespace does not select a Kubernetes namespace/
    assert.match((await cli.run(['doctor', store, `--namespace=${name}`])).stdout, note)
    assert.doesNotMatch((await cli.run(['doctor', store])).stdout, note)
    const { code, stderr } = await cli.run(['run', store, `--namespace=${name}`, '--ttl=1m', 'job', '--', 'true'])
    assert.deepEqual([code, stderr], [0, ''])
  })

  test("runs the example's command with only the files and variables of a pod", privileged, async () => {
    const { name, options, names } = await applyExample()
    const files = join(server.home, 'run/secrets/kubernetes.io/serviceaccount')
    mkdirSync(files, { recursive: true })
    copyFileSync(options.tokenFile, join(files, 'token'))
    copyFileSync(server.options.caFile, join(files, 'ca.crt'))
    writeFileSync(join(files, 'namespace'), name)
    const deployment = await api('GET', `/apis/apps/v1/namespaces/${name}/deployments/relay`)
    const args = deployment.spec.template.spec.containers[0].args.slice(0, -1)
    const inPod = ['--mount', 'sh', '-c', 'mount --bind "$0" /var/run && exec "$@"', join(server.home, 'run')]
    const env = { KUBERNETES_SERVICE_HOST: '127.0.0.1', KUBERNETES_SERVICE_PORT: `${server.port}` }
    const command = [process.execPath, MAIN, 'run', ...args, 'echo', 'ran']
    const { code, stdout, stderr } = await cli.spawn('unshare', [...inPod, ...command], { env }).ended
    assert.deepEqual([code, stdout, stderr], [0, 'ran\n', ''])
    assert.deepEqual(await names(), ['relay'])
  })
})
