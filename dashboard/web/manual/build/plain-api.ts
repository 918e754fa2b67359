// The API reference as Markdown.
import { apiTopics, bodyOf, type Documents, type Operation } from './api';
import { prefix } from './page';
import { markdownURL } from './plain';
import { sentence, toField, type Field } from './schema';

export function plainAPI(documents: Documents) {
  const error = toField('', { $ref: 'Error' }, true, documents.queues.components.schemas);
  const blocks = [
    '# API reference',
    'Send an API key as a bearer token, and bodies as JSON. [/openapi.json](/openapi.json) has the routes outside `/api/console`.',
    `Any request can be refused with one of the [error codes](${prefix}reference/errors.md), in this body:`,
    fieldList(error.children),
    ...apiTopics(documents).flatMap(({ title, operations }) => [`## ${title}`, ...operations.flatMap(operationBlocks)]),
  ];
  return `${blocks.filter(Boolean).join('\n\n')}\n`;
}

const codes = (names: string[], separator: string) => names.map((name) => `\`${name}\``).join(separator);

function operationBlocks(operation: Operation) {
  const { summary, method, path, description, externalDocs, parameters = [], requestBody, schemas } = operation;
  const { 'x-scopes': scopes, 'x-feature': feature, 'x-errors': errors } = operation;
  const inputs = parameters.map(({ name, schema, required = false, description, in: place }) => {
    const field = toField(name, { ...schema, description: description ?? schema.description }, required, schemas);
    return { ...field, type: `${field.type} in the ${place}` };
  });
  const responses = Object.entries(operation.responses).filter(([status]) => status !== 'default' && status !== '429');
  return [
    `### ${summary}`,
    `\`${method} ${path}\``,
    description,
    externalDocs && `[Read the guide](${externalDocs.url.replace(/^[^#]*/, markdownURL)})`,
    scopes ? `Scope: ${codes(scopes, ' or ')}.` : 'It needs no key.',
    feature && `Plan feature: \`${feature}\`.`,
    errors && `Errors: ${codes(errors, ', ')}.`,
    inputs.length > 0 && `Parameters:\n\n${fieldList(inputs)}`,
    requestBody && `Request body: ${describeBody(bodyOf(requestBody.content, schemas))}`,
    ...responses.map(([status, { description, content }]) =>
      [`Response ${status}: ${sentence(description)}`, content && describeBody(bodyOf(content, schemas))]
        .filter(Boolean)
        .join(' '),
    ),
  ];
}

const describeBody = ({ type, children }: Field) => `Type: ${type}.\n\n${fieldList(children)}`.trim();

function fieldList(fields: Field[], indent = ''): string {
  const lines = fields.flatMap(({ name, type, required, description, rules, children }) => {
    const notes = [description && sentence(description), rules].filter(Boolean).join(' ');
    const line = `${indent}- \`${name}\` (${type}${required ? ', required' : ''})${notes && `: ${notes}`}`;
    return children.length > 0 ? [line, fieldList(children, `${indent}  `)] : [line];
  });
  return lines.join('\n');
}
