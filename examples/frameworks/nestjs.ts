/** A NestJS job that runs once per planned time across all replicas, and finishes before a replica shuts down. */
import { setTimeout } from 'node:timers/promises'
import { Injectable, Module } from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import { Leases } from 'holdfast'
import { type CronRun, CurrentRun, DistributedCron, HoldfastModule } from 'holdfast/nestjs'

@Injectable()
class Reports {
  // For a nightly job, pass '30 2 * * *'.
  @DistributedCron('*/2 * * * * *', { name: 'report', timeZone: 'UTC' })
  async send(@CurrentRun() { lease, plannedAt }: CronRun): Promise<void> {
    console.log(`start ${plannedAt.toISOString()}`)
    await setTimeout(1_000, undefined, { signal: lease.signal }) // The job goes here.
    console.log(`end ${plannedAt.toISOString()}`)
  }
}

@Module({ imports: [HoldfastModule.forRoot({ url: process.env.LOCK_URL })], providers: [Reports] })
class AppModule {}

async function bootstrap(): Promise<void> {
  const app = await NestFactory.createApplicationContext(AppModule)
  app.enableShutdownHooks() // SIGTERM and SIGINT now wait for a running job.
  await app.get(Leases).check() // Ends the process if LOCK_URL is wrong.
  console.log('ready')
}
void bootstrap()
