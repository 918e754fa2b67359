import type { Plan, Price } from '../../api/control';
import { amounts } from '../../lib/amounts';
import { AmountInput, Checkbox, Input, type Values } from '../../ui/form';
import { Card } from '../../ui/layout';

type Terms = Pick<Plan, 'price' | 'self_service'>;

/** The part of the plan form that sells the plan. It is folded while the plan is not for sale. */
export function PriceFields({ price, self_service }: Terms) {
  const field = (name: keyof Price, label: string, hint: string) => ({ name, label, hint, initial: price?.[name] });
  return (
    <Card>
      <div class="stack">
        <details open={!!price || self_service}>
          <summary>Price and self-service</summary>
          <div class="stack">
            <div class="fields">
              <Input {...field('currency', 'Currency', 'Such as EUR or USD.')} />
              <Input {...field('monthly_fee', 'Monthly fee', 'Per cluster.')} />
              <AmountInput {...field('included_messages', 'Included messages', 'Per month.')} kind="count" />
              <Input {...field('per_million_messages', 'Price per million messages', 'Beyond the included ones.')} />
              <AmountInput {...field('included_bytes', 'Included storage', 'Messages and KV entries.')} kind="bytes" />
              <Input {...field('per_gib_month', 'Price per GiB-month', 'Beyond the included storage.')} />
            </div>
            <Checkbox
              name="self_service"
              label="Self-service"
              hint="Tenant admins can switch between the plans that have this."
              initial={self_service}
            />
          </div>
        </details>
      </div>
    </Card>
  );
}

/** With all fields empty, the price is sent as {}, which removes it. The server refuses amounts without a currency. */
export function readPrice(values: Values): Terms {
  const price = {
    currency: values.optional('currency')?.toUpperCase(),
    monthly_fee: values.optional('monthly_fee'),
    included_messages: values.number('included_messages'),
    per_million_messages: values.optional('per_million_messages'),
    included_bytes: values.number('included_bytes'),
    per_gib_month: values.optional('per_gib_month'),
  };
  return { price: price as Price, self_service: values.has('self_service') };
}

/** For the review of changes. It shows the amounts as typed. */
export const describeTerms = ({ price, self_service }: Terms) => ({
  Currency: price?.currency ?? 'None',
  'Monthly fee': price?.monthly_fee ?? '0',
  'Included messages': (price?.included_messages ?? 0).toLocaleString('en'),
  'Price per million messages': price?.per_million_messages ?? '0',
  'Included storage': amounts.bytes.describe(price?.included_bytes ?? 0),
  'Price per GiB-month': price?.per_gib_month ?? '0',
  'Self-service': self_service ? 'Yes' : 'No',
});
