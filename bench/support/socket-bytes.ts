import { Socket } from 'node:net'

const sockets = new Set<Socket>()

/** Tracks the connections that this process opens from now on, whichever driver opens them. */
export function trackSockets(): void {
  const { connect } = Socket.prototype
  Socket.prototype.connect = function (this: Socket, ...args: unknown[]): Socket {
    sockets.add(this)
    return Reflect.apply(connect, this, args)
  }
}

/** Returns the bytes sent and received on the tracked connections, including closed ones. */
export const socketBytes = (): number =>
  [...sockets].reduce((total, socket) => total + socket.bytesRead + (socket.bytesWritten ?? 0), 0)
