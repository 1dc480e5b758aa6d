import { GCProfiler, getHeapStatistics } from 'node:v8'

/** Returns a function that stops counting and returns the bytes that were allocated on the JavaScript heap. */
export function countAllocation(): () => number {
  const profiler = new GCProfiler()
  const before = getHeapStatistics().used_heap_size
  profiler.start()
  return () => {
    let bytes = getHeapStatistics().used_heap_size - before
    for (const { beforeGC, afterGC } of profiler.stop().statistics)
      bytes += beforeGC.heapStatistics.usedHeapSize - afterGC.heapStatistics.usedHeapSize
    return bytes
  }
}
