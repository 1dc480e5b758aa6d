/** Long-running tests: `npm run soak` lists them, and `npm run soak NAME [args…]` runs one. */
import { menu } from './menu.js'

await menu('soak', new URL('../lab/soak/', import.meta.url))
