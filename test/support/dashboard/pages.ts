/** Serves pages to a browser, and takes pictures of them. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import { join } from 'node:path'

export async function serve(t, handler) {
  const server = createServer(handler).listen(0, '127.0.0.1')
  t.after(() => server.close().closeAllConnections())
  await once(server, 'listening')
  return `http://127.0.0.1:${server.address().port}`
}

/** Set HOLDFAST_TEST_SCREENSHOTS to a directory to look at the incidents. */
export async function photograph(page, name: string) {
  const directory = process.env.HOLDFAST_TEST_SCREENSHOTS
  if (!directory) return
  for (const width of [360, 1280]) {
    await page.setViewportSize({ width, height: 720 })
    await page.screenshot({ path: join(directory, `${name}-${width}.png`), fullPage: true })
  }
}
