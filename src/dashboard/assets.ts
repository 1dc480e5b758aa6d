/** The files that the page loads from its own handler. */
import { createHash } from 'node:crypto'
import { link } from './html.js'
import { type Reply, reply } from './http.js'
import { SCRIPT } from './script.js'
import { STYLES } from './styles.js'

const ICON =
  '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 24 24"><rect width="24" height="24" rx="6" fill="#1f5fd0"/>' +
  '<path d="M12 9a2 2 0 1 1 .01 0v10M6 13a6 6 0 0 0 12 0M10 12h4" fill="none" stroke="#fff" stroke-width="1.8" ' +
  'stroke-linecap="round"/></svg>'

const ASSETS = {
  styles: ['text/css', STYLES],
  script: ['text/javascript', SCRIPT],
  icon: ['image/svg+xml', ICON],
} as const

type Name = keyof typeof ASSETS

const versionOf = (name: Name): string => createHash('sha256').update(ASSETS[name][1]).digest('hex').slice(0, 12)

export const assetLink = (asset: Name): string => link({ asset, v: versionOf(asset) })

export function serveAsset(query: URLSearchParams): Reply | undefined {
  const name = query.get('asset') as Name
  if (!Object.hasOwn(ASSETS, name)) return undefined
  const [type, body] = ASSETS[name]
  return reply(200, body, {
    'content-type': `${type}; charset=utf-8`,
    // During a deploy, the page may have come from another version.
    ...(query.get('v') === versionOf(name) && { 'cache-control': 'private, max-age=86400' }),
  })
}
