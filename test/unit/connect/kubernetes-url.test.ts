import assert from 'node:assert/strict'
import { test } from 'node:test'
import { kubernetesAdapter } from '../../../src/connect/kubernetes.js'
import { parseStoreUrl } from '../../../src/connect/store-url.js'

test('a Kubernetes URL survives formatting', () => {
  for (const [url, described] of [
    ['kubernetes://', 'kubernetes'],
    ['kubernetes://jobs?max-clock-skew=250ms&prune-plain-names=yes', 'kubernetes namespace jobs'],
    ['kubernetes://?kubeconfig=/etc/config&context=arn:aws/x', 'kubernetes in context arn:aws/x of /etc/config'],
    ['kubernetes://jobs?server=[::1]:6443&ca=/ca.crt&token-file=/token', 'kubernetes namespace jobs at [::1]:6443'],
  ] as const) {
    const parsed = parseStoreUrl(url)
    assert.ok(parsed.kind === 'kubernetes')
    assert.deepEqual(parseStoreUrl(kubernetesAdapter.format(parsed)), parsed)
    assert.equal(kubernetesAdapter.describe(parsed), described)
  }
})

test('an invalid Kubernetes URL gets advice', () => {
  for (const [url, message] of [
    ['kubernetes://api:6443', /use \?server=host:port/],
    ['kubernetes://api.example.com', /use \?server=host:port/],
    ['kubernetes://a,b', /only a lowercase namespace/],
    ['kubernetes:///jobs', /only a lowercase namespace/],
    ['kubernetes://secret@jobs', /^(?!.*secret).*token-file=PATH/],
    ['kubernetes://jobs?server=https%3A%2F%2Fapi', /host or host:port/],
    ['kubernetes://jobs?server=api:port', /host or host:port/],
    ['kubernetes://?server=api', /requires a namespace/],
    ['kubernetes://?context=test', /context requires kubeconfig/],
    ['kubernetes://?kubeconfig=/config&ca=/ca.crt', /cannot be used with/],
  ] as const)
    assert.throws(() => parseStoreUrl(url), { message }, url)
})
