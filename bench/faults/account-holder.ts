/** Holds one account with each kind of lock until it is killed: `account-holder.js PORT ID...`. */
import { AccountService, LOCK_NAMES } from '../contestants/account-service.js'

const [port, ...ids] = process.argv.slice(2).map(Number)
process.on('disconnect', () => process.exit())
let held = 0
for (const [i, name] of LOCK_NAMES.entries())
  void new AccountService(name, port).deposit(ids[i], () => {
    if (++held === LOCK_NAMES.length) process.send?.('held')
    return new Promise(() => {})
  })
