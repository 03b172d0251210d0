/** Changes to built-in objects. */

/** Adds or replaces methods, which are not enumerable, like built-in ones. */
export function defineMethods<T extends object>(target: T, methods: object & ThisType<T>): void {
  for (const [name, value] of Object.entries(methods) as [string, unknown][]) {
    Object.defineProperty(target, name, { value, writable: true, configurable: true });
  }
}
