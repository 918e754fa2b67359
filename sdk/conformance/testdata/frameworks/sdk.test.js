// A test of a CommonJS project, with Jest's default settings. Jest runs it in a realm of its own, where the errors of fetch are
// no instances of Error.
const { Queengate, Reject, UnavailableError } = require('queengate');

jest.setTimeout(120_000);
const logger = { warn() {} };

test('pushes and consumes', async () => {
  const queue = new Queengate({ url: process.env.URL, key: process.env.KEY, logger }).queue('jest');
  await queue.pushMany([{ data: 'bad' }, { data: structuredClone({ empty: {} }) }]);
  await expect(queue.push({ user: Promise.resolve() })).rejects.toThrow('await it');

  const stop = new AbortController();
  const handled = [];
  await queue.consume({ signal: stop.signal }, ({ data }) => {
    if (data === 'bad') throw new Reject('unwanted');
    handled.push(data);
    stop.abort();
  });
  expect(handled).toEqual([{ empty: {} }]);
  expect((await queue.deadLetters.list().next()).value.error).toBe('unwanted');
});

test('knows that a refused connection has stored nothing', async () => {
  const queue = new Queengate({ url: process.env.CLOSED_URL, retryMs: 0 }).queue('jest');
  const error = await queue.push(1).catch((thrown) => thrown);
  expect(error).toBeInstanceOf(UnavailableError);
  expect(error.outcome).toBe('none');
});
