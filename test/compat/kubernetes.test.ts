import { after } from 'node:test'
import { kubernetesServer } from '../support/servers/kubernetes.js'
import { casChecks } from './cas-checks.js'

const server = await kubernetesServer()
after(() => server.end())

casChecks({
  feature: 'kubernetes',
  url: server.url(),
  async open(version, place) {
    if (place) await server.request('POST', '/api/v1/namespaces', JSON.stringify({ metadata: { name: place } }))
    const { kubernetesStore } = await version.load('./kubernetes')
    return kubernetesStore({ ...server.options, kubernetesNamespace: place ?? 'default' })
  },
  async dump(place) {
    const { items } = JSON.parse(await server.request('GET', `/apis/coordination.k8s.io/v1/namespaces/${place}/leases`))
    return Object.fromEntries(
      items.map(({ metadata: { name, labels, annotations }, spec }) => [name, { labels, annotations, spec }]),
    )
  },
})
