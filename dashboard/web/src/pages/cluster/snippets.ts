import { standalone } from '../../api/session';

const api = `${location.origin}/api/v1`;
const pushBody = '{"items":[{"queue":"orders","payload":{"hello":"world"}}]}';
const pop = '/pop/queue/orders?consumerGroup=workers&subscriptionMode=all&wait=true';

const curl = (key: string) => (standalone ? 'curl -sS' : `curl -sS -H "Authorization: Bearer ${key}"`);
const curlPush = (key: string) => `${curl(key)} '${api}/push' -d '${pushBody}'`;
const curlPop = (key: string) => `${curl(key)} '${api}${pop}&autoAck=true'`;

/** A command that a key with these scopes may run. */
export function firstCommand(key: string, scopes: string[]) {
  if (scopes.includes('produce')) return curlPush(key);
  return scopes.includes('consume') ? curlPop(key) : `${curl(key)} '${api}/resources/queues'`;
}

export const languages = { curl: 'curl', js: 'JavaScript', go: 'Go' };

const javascript = {
  push: `async function call(path, body) {
  const response = await fetch('${api}' + path, {
    method: body ? 'POST' : 'GET',${standalone ? '' : "\n    headers: { Authorization: 'Bearer ' + process.env.API_KEY },"}
    body: JSON.stringify(body),
  });
  if (!response.ok) throw new Error(await response.text());
  return response.status === 204 ? { messages: [] } : response.json();
}

await call('/push', { items: [{ queue: 'orders', payload: { hello: 'world' } }] });`,
  consume: `const { messages } = await call('${pop}');
for (const { data, transactionId, partitionId, leaseId, consumerGroup } of messages) {
  console.log(data);
  await call('/ack', { transactionId, partitionId, leaseId, consumerGroup, status: 'completed' });
}`,
};

const go = {
  push: `// import "github.com/queengate/queengate/client"
c, err := client.New(client.Options{URLs: []string{"${location.origin}"}${standalone ? '' : ', Key: os.Getenv("API_KEY")'}})
if err != nil {
	return err
}
defer c.Close()

if _, err := c.Push(ctx, client.Item{Queue: "orders", Payload: map[string]string{"hello": "world"}}); err != nil {
	return err
}`,
  consume: `return c.Consume(ctx, "orders", func(ctx context.Context, m *client.Message) error {
	fmt.Println(string(m.Data))
	return nil // acknowledges the message
}, client.ConsumeOptions{PopOptions: client.PopOptions{Group: "workers", SubscriptionMode: client.FromAll}})`,
};

export function snippets(language: string) {
  if (language === 'js') return javascript;
  return language === 'go' ? go : { push: curlPush('$API_KEY'), consume: curlPop('$API_KEY') };
}
