import { createRequire } from 'node:module'
import { findProgram } from '../../../lab/torture/servers/programs.js'
import { consumerTool } from './packaging.js'

export const launchBrowser = () =>
  createRequire(import.meta.url)(consumerTool('playwright-core')).chromium.launch({
    executablePath: findProgram(['chromium'], 'chromium'),
    args: ['--disable-gpu', '--disable-quic', '--disable-background-networking', '--disable-component-update'],
  })
