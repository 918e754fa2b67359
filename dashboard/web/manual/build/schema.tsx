/** The parts of JSON Schema that the OpenAPI documents use. */
export interface Schema {
  $ref?: string;
  type?: string | string[];
  format?: string;
  description?: string;
  default?: unknown;
  enum?: unknown[];
  minimum?: number;
  maximum?: number;
  maxItems?: number;
  required?: string[];
  properties?: Record<string, Schema>;
  additionalProperties?: Schema | boolean;
  items?: Schema;
  allOf?: Schema[];
  oneOf?: Schema[];
}

export type Schemas = Record<string, Schema>;

export interface Field {
  name: string;
  type: string;
  required: boolean;
  description?: string;
  /** The allowed values, default and bounds, with code in backticks. */
  rules: string;
  children: Field[];
}

/** Follows references and merges the parts of allOf. */
function flatten({ $ref, allOf = [], ...own }: Schema, schemas: Schemas): Schema {
  const parts = [...($ref ? [schemas[$ref.replace(/.*\//, '')] ?? {}] : []), ...allOf];
  return [...parts.map((part) => flatten(part, schemas)), own].reduce((all, part) => ({
    ...all,
    ...part,
    properties: { ...all.properties, ...part.properties },
    required: [...(all.required ?? []), ...(part.required ?? [])],
  }));
}

function typeName(source: Schema, schemas: Schemas): string {
  const { type = 'any', format, items, oneOf } = flatten(source, schemas);
  if (oneOf) return oneOf.map((variant) => typeName(variant, schemas)).join(', or ');
  const name = (type: string) => {
    if (type === 'array' && items) return `array of ${typeName(items, schemas)}`;
    return type === 'string' && (format === 'date-time' || format === 'uuid') ? format : type;
  };
  return [type].flat().map(name).join(' or ');
}

function rulesOf(schema: Schema) {
  const code = (value: unknown) => `\`${typeof value === 'string' && value ? value : JSON.stringify(value)}\``;
  const number = (value: number) => value.toLocaleString('en');
  const values = schema.enum?.filter((value) => value !== null) ?? [];
  return [
    // The longest list is that of the error codes, which have their own page.
    values.length > 0 && values.length <= 20 && `Values: ${values.map(code).join(', ')}.`,
    schema.default !== undefined && `Default: ${code(schema.default)}.`,
    schema.minimum && `At least ${number(schema.minimum)}.`,
    schema.maximum && `At most ${number(schema.maximum)}.`,
    schema.maxItems && `At most ${number(schema.maxItems)} items.`,
  ]
    .filter(Boolean)
    .join(' ');
}

/** Describes a value with the fields inside it. `parents` holds the references above it, which ends recursive schemas. */
export function toField(
  name: string,
  source: Schema,
  required: boolean,
  schemas: Schemas,
  parents: string[] = [],
): Field {
  const schema = flatten(source, schemas);
  const child = (name: string, inner: Schema, required = false) =>
    toField(name, inner, required, schemas, source.$ref ? [...parents, source.$ref] : parents);
  let children = Object.entries(schema.properties ?? {})
    .map(([name, inner]) =>
      parents.includes(inner.$ref ?? '') ? ([name, { type: 'object' }] as const) : ([name, inner] as const),
    )
    .map(([name, inner]) => child(name, inner, schema.required?.includes(name)))
    .sort((a, b) => Number(b.required) - Number(a.required));
  if (children.length === 0 && schema.items && !parents.includes(schema.items.$ref ?? ''))
    children = child('', schema.items).children;
  if (typeof schema.additionalProperties === 'object') children.push(child('(any name)', schema.additionalProperties));
  const variants = schema.oneOf?.map((variant, i) => child(i ? '(or)' : '(either)', variant)) ?? [];
  if (variants.some((variant) => variant.children.length > 0)) children = variants;
  const type = typeName(source, schemas);
  return { name, type, required, description: schema.description, rules: rulesOf(schema), children };
}

export const capitalize = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);

/** Descriptions may be fragments. One that starts with a name or a value, such as nextCursor or null, keeps its case. */
export const sentence = (text: string) =>
  text.replace(/^(?!completed|data|null|true|false)[a-z]+(?= |$)/, capitalize).replace(/\.?$/, '.');

/** Text with code in backticks. */
export function Prose({ text }: { text: string }) {
  return text.split('`').map((part, i) => (i % 2 ? <code>{part}</code> : part));
}

/** With `input`, it marks the required fields and unfolds the required objects. */
export function Fields({ fields, input }: { fields: Field[]; input?: boolean }) {
  return (
    <ul class="fields">
      {fields.map(({ name, type, required, description, rules, children }) => (
        <li>
          <b>{name}</b> <i>{type}</i> {input && required && <em>required</em>}
          {(description || rules) && (
            <p>
              <Prose text={[description && sentence(description), rules].filter(Boolean).join(' ')} />
            </p>
          )}
          {children.length > 0 && (
            <details open={input && required}>
              <summary>{children.length === 1 ? '1 field' : `${children.length} fields`}</summary>
              <Fields fields={children} input={input} />
            </details>
          )}
        </li>
      ))}
    </ul>
  );
}
