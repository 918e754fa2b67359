// Rewrites the servers' errors, which name JSON fields, with the labels that a form shows.
import { invalid, type ApiError } from '../api/http';
import { amounts, type AmountKind } from '../lib/amounts';
import { sentence } from '../lib/format';
import { explainInvalid } from '../lib/validation';

type MaybeForm = HTMLFormElement | null;

/** Fields that several controls make up together. */
const groupLabels: Partial<Record<string, string>> = { only: 'A restriction to some queues' };

export function labelOf(form: MaybeForm, name: string) {
  const named = form?.elements.namedItem(name);
  // Checkboxes that share a name are labelled by their legend.
  const label =
    named instanceof RadioNodeList
      ? (named[0] as Element).closest('fieldset')?.querySelector('legend')
      : (named as HTMLInputElement | null)?.labels?.[0];
  return label?.textContent;
}

/** The control that an error is about: price.monthly_fee is monthly_fee, and rules[0].roles is rules. */
export const controlName = (form: MaybeForm, field = '') =>
  field
    .replace(/^modes\./, 'mode_')
    .split(/[.[]/)
    .find((part) => form?.elements.namedItem(part));

function subjectOf(form: MaybeForm, field: string) {
  const name = controlName(form, field);
  const label = name && labelOf(form, name);
  if (!label) return groupLabels[field] ?? sentence(field.replaceAll('.', ' '));
  const [, index, member] = /\[(\d+)\]\.?(.*)/.exec(field) ?? [];
  if (index === undefined) return label;
  const entry = `${label} entry ${Number(index) + 1}`;
  return member ? `"${member}" in ${entry}` : entry; // the user has typed that name in JSON
}

/** Matches a name such as jwks_url or leaseTime. It also matches quoted text, which is the user's and stays. */
const quotedOrName = /"[^"]*"|(?<![\w.-])[a-z]+(?:_[a-z]+|[A-Z][a-z]+)+(?![\w-])/g;

/** The queue API names the field of a range error only in its text, and gives the bounds without a unit. */
const outOfRange = /^(\w+) must be (?:a whole number from )?(-?\d+)(?:…| to )(\d+)/;

function explainRange(form: MaybeForm, message: string) {
  const [, name = '', min, max] = outOfRange.exec(message) ?? [];
  const label = labelOf(form, name);
  if (!label) return undefined;
  const { kind = 'count' } = (form?.elements.namedItem(name) as HTMLElement).dataset;
  const { describe } = amounts[kind as AmountKind];
  return invalid(name, `${label} must be between ${describe(Number(min))} and ${describe(Number(max))}.`);
}

export function inWordsOf(form: MaybeForm, error: ApiError): ApiError {
  const { field, status } = error;
  if (!status) return error;
  error.message = error.message.replace(/^bad body: /, '');
  const range = explainRange(form, error.message);
  if (range) return range;
  if (field) error.message = explainInvalid(error.message, field, subjectOf(form, field));
  error.message = error.message.replace(quotedOrName, (word) => labelOf(form, word) ?? word);
  return error;
}
