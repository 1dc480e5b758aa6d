/** The dashboard and the metrics, behind a password. Use your application's login instead, if it has one. */
import { createHash, timingSafeEqual } from 'node:crypto'
import { Router } from 'express'
import { nodeDashboard } from 'holdfast/dashboard'
import { register } from 'prom-client'
import { leases, setting } from './services.js'

const digest = (text) => createHash('sha256').update(text).digest()
const expected = digest(
  `Basic ${Buffer.from(`admin:${setting('ADMIN_PASSWORD')}`).toString('base64')}`,
)

function requireLogin(request, response, next) {
  if (!timingSafeEqual(digest(request.get('Authorization') ?? ''), expected))
    return response
      .set('WWW-Authenticate', 'Basic realm="orders", charset="UTF-8"')
      .sendStatus(401)
  request.user = 'admin'
  next()
}

export const admin = Router().use(requireLogin)

admin.use(
  '/jobs',
  nodeDashboard(leases, {
    canRead: 'checked-by-server',
    title: 'Orders',
    expect: ['report'],
    authorize: (request) => request.user,
  }),
)

admin.get('/metrics', async (_request, response) => {
  response.type(register.contentType).send(await register.metrics())
})
