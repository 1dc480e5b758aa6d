/** The previous release runs on an older Node.js, whose time zone data can differ. In virtual time. */
import { describe } from 'node:test'
import { zoneChecks } from '../support/simulation/zone-checks.js'
import { codeOf } from './mixed-fleet.js'
import { current, previous } from './versions.js'

const [older, newer] = [await codeOf(previous), await codeOf(current)]

describe(`${previous.name} plans an hour later`, () => zoneChecks({ early: newer, late: older }, 'early'))
describe(`${previous.name} plans an hour earlier`, () => zoneChecks({ early: older, late: newer }, 'late'))
