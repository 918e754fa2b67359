import { useEffect, useState } from 'preact/hooks';

const pauseMs = 200;
let typedAt = -Infinity;

/** Makes the loads that a keystroke causes wait until the typing pauses. The old results disappear at once. */
export const noteTyping = () => (typedAt = performance.now());
export const typingDelay = () => Math.max(0, typedAt + pauseMs - performance.now());

/** Follows typed text once the typing pauses, so that the server is not searched for every letter. */
export function useSettled(text: string) {
  const [settled, setSettled] = useState(text);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(text), pauseMs);
    return () => clearTimeout(timer);
  }, [text]);
  return settled;
}
