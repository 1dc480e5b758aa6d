/** Next.js calls this once when a server starts, in each runtime. holdfast needs the Node.js one. */
export async function register() {
  if (process.env.NEXT_RUNTIME === 'nodejs') {
    const { startJobs } = await import('./lib/jobs.js')
    await startJobs()
  }
}
