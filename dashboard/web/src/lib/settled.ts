const pauseMs = 200;
let typedAt = -Infinity;

/** Makes the loads that a keystroke causes wait until the typing pauses. The old results disappear at once. */
export const noteTyping = () => (typedAt = performance.now());
export const typingDelay = () => Math.max(0, typedAt + pauseMs - performance.now());
