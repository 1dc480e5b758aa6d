import { promotionTests } from '../support/redis/promotion.js'

for (const toolchain of ['redis8', 'valkey9'] as const) promotionTests(toolchain, { toolchain })
