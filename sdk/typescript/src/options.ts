import { invalidArgument } from './errors.js';

/** Refuses options that the call would ignore. Plain JavaScript has no compiler to find them. */
export function checkOptions<T extends object>(options: T | undefined, ...known: (keyof T & string)[]): void {
  const given: unknown = options;
  if (given === undefined) return;
  if (typeof given !== 'object' || given === null || 'aborted' in given || given instanceof Date) {
    throw invalidArgument(`options must be an object with some of: ${known.join(', ')}`);
  }
  const names: string[] = known;
  for (const [name, value] of Object.entries(given)) {
    if (value === undefined || names.includes(name)) continue;
    throw invalidArgument(`unknown option ${JSON.stringify(name)}; the options are: ${known.join(', ')}`);
  }
}

/** Checks the options of a call that takes only a signal, and returns that. */
export function signalOf(options: { signal?: AbortSignal } | undefined): AbortSignal | undefined {
  checkOptions(options, 'signal');
  return options?.signal;
}
