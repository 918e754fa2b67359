export { testMessage } from './message.js';
export { startServer } from './server.js';

export type { TestMessage, TestMessageFields, Write } from './message.js';
export type { ServerOptions, TestCluster, TestServer } from './server.js';
