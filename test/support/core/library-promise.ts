/** Like Bluebird's promises, it has the standard methods but is no native promise. A minifier can rename its class. */
export class LibraryPromise<T> {
  readonly #promise: Promise<T>

  constructor(executor: (resolve: (value: T | PromiseLike<T>) => void, reject: (error: unknown) => void) => void) {
    this.#promise = new Promise(executor)
    this.#promise.catch(() => {})
  }

  static resolve<T>(value: T | PromiseLike<T>): LibraryPromise<T> {
    return new LibraryPromise<T>((resolve) => resolve(value))
  }

  static all(values: unknown[]): LibraryPromise<unknown[]> {
    return LibraryPromise.resolve(Promise.all(values))
  }

  // biome-ignore lint/suspicious/noThenProperty: it is a promise
  then(onValue?: (value: T) => unknown, onError?: (error: unknown) => unknown): LibraryPromise<unknown> {
    return LibraryPromise.resolve(this.#promise.then(onValue, onError))
  }
}
