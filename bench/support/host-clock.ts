/** Returns milliseconds on the monotonic clock that all processes on this host share. */
export function hostNow(): number {
  const [seconds, nanoseconds] = process.hrtime()
  return seconds * 1e3 + nanoseconds / 1e6
}
