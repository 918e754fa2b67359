/** Names something that calls overwrite, such as a job id or a KV key. */
export function resource(
  kind: 'job' | 'timer' | 'kv' | 'renewal' | 'queue' | 'group' | 'schedule',
  ...names: string[]
): string {
  return `${kind}\0${names.join('\0')}`;
}

export function jobResource(queue: string, partition: string | undefined, transactionId: string): string {
  return resource('job', queue, partition || 'Default', transactionId);
}

interface OrderedCall {
  resources: Set<string>;
  /** In how many queues it is not the first. */
  behind: number;
  /** Is called when `behind` reaches 0. */
  onReady?: () => void;
}

/**
 * Lets the calls that write a resource run one at a time, in order of arrival. Otherwise a slow or retried request could
 * overwrite a newer one. A call joins all its queues at once, so calls cannot deadlock.
 */
export class WriteOrder {
  readonly #queues = new Map<string, OrderedCall[]>();

  join(resources: string[]): OrderedCall {
    const call = { resources: new Set(resources), behind: 0 };
    for (const name of call.resources) {
      const queue = this.#queues.get(name) ?? [];
      if (queue.push(call) > 1) call.behind++;
      else this.#queues.set(name, queue);
    }
    return call;
  }

  leave(call: OrderedCall): void {
    for (const name of call.resources) {
      const queue = this.#queues.get(name) ?? [];
      const at = queue.indexOf(call);
      queue.splice(at, 1);
      const [next] = queue;
      if (!next) this.#queues.delete(name);
      else if (at === 0 && --next.behind === 0) next.onReady?.();
    }
  }
}
