/** Replaces `Date.now`. Load this module before holdfast, which keeps a reference to that function. */
const realNow = Date.now
let offsetMs = 0
Date.now = () => realNow() + offsetMs

export function setWallClock(ms = realNow()): void {
  offsetMs = ms - realNow()
}
