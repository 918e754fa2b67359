// Fields are uncontrolled. A field follows its `initial` until the user changes it, and again once its form is reset.
// So never give a form or a field a `key` that depends on the stored values: a poll would discard what was typed.
import { createContext, type ComponentChildren, type InputHTMLAttributes, type RenderableProps } from 'preact';
import { useContext, useEffect, useId, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { invalid, isLost, isUnconfirmed, toApiError, type ApiError } from '../api/http';
import { refresh } from '../api/query';
import { amounts, type AmountKind } from '../lib/amounts';
import { localTime, utc } from '../lib/format';
import { parseTyped } from '../lib/json';
import { readName, showName } from '../lib/names';
import { route, setParams, useParams } from '../lib/router';
import { noteTyping } from '../lib/settled';
import { Failure } from './feedback';
import { controlName, inWordsOf, labelOf } from './form-errors';

interface AmountRules {
  kind: AmountKind;
  /** Words that stand for "not set", such as "unlimited". */
  words?: string[];
  min?: number;
  max?: number;
}

/** Returns null for one of the words, and throws if the text is not understood. */
function readAmount(text: string, { kind, words, min = -Infinity, max = Infinity }: AmountRules): number | null {
  if (words?.includes(text.toLowerCase())) return null;
  const n = amounts[kind].parse(text);
  if (n < min) throw new Error(`must be at least ${amounts[kind].text(min)}`);
  if (n > max) throw new Error(`must be at most ${amounts[kind].text(max)}`);
  return n;
}

const amountFields = new WeakMap<object, AmountRules & { label: string }>();

/**
 * Typed access to a submitted form. Optional readers return undefined for an empty field.
 * Text fields are read with readName, and local times become instants. Passwords and text areas stay as typed.
 */
export class Values extends FormData {
  constructor(private readonly form: HTMLFormElement) {
    super(form);
    for (const { name, type, value, defaultValue, dataset } of form.querySelectorAll('input')) {
      if (!this.has(name)) continue;
      if (type === 'text') this.set(name, readName(value));
      // An unchanged time keeps its instant, since the hour before summer time ends occurs twice.
      if (type === 'datetime-local') this.set(name, utc(value === defaultValue ? dataset.instant : value) ?? '');
    }
  }

  text(name: string): string {
    return this.checked(name)[0] ?? '';
  }

  optional(name: string) {
    return this.text(name) || undefined;
  }

  /** Reads a field with a parser that throws, and reports a failure under the field's label. */
  parsed<T>(name: string, label: string, parse: (text: string) => T): T {
    try {
      return parse(this.text(name));
    } catch (error) {
      throw invalid(name, `${label}: ${toApiError(error).message}.`);
    }
  }

  /** Reads an AmountInput by its kind, and any other field as a count. Null stands for one of its words. */
  amount(name: string) {
    const field = amountFields.get(this.form.elements.namedItem(name) ?? {}) ?? {
      kind: 'count',
      label: labelOf(this.form, name) ?? name,
    };
    return this.parsed(name, field.label, (text) => (text ? readAmount(text, field) : undefined));
  }

  number(name: string) {
    return this.amount(name) ?? undefined;
  }

  /** The values of a group of checkboxes. */
  checked(name: string): string[] {
    return this.getAll(name).filter((value) => typeof value === 'string');
  }

  /** Addresses, separated by commas, semicolons or white space. Names may contain all three: use readNames. */
  list(name: string) {
    return this.text(name)
      .split(/[\s,;]+/)
      .filter(Boolean);
  }

  json(name: string): unknown {
    try {
      return parseTyped(this.text(name));
    } catch (error) {
      throw invalid(name, `Invalid JSON in ${labelOf(this.form, name) ?? name}: ${toApiError(error).message}`);
    }
  }

  /**
   * Awaits the save of a form that stays on the page. The form then shows the stored values again, which may differ
   * from the typed ones. An error gets this form's labels, even if a review dialog shows it.
   */
  async saved<T>(write: Promise<T>): Promise<T> {
    try {
      const result = await write;
      this.form.reset();
      return result;
    } catch (failure) {
      throw inWordsOf(this.form, toApiError(failure));
    }
  }
}

/** Enters a number into an AmountInput, as if the user had typed it. */
export function enterAmount(form: HTMLFormElement | null, name: string, n: number) {
  const input = form?.elements.namedItem(name) as HTMLInputElement;
  input.value = amounts[input.dataset.kind as AmountKind].text(n);
  input.dispatchEvent(new Event('input'));
}

const InvalidField = createContext<string | undefined>(undefined);

/** Counts the resets of the nearest Form. */
const Resets = createContext(0);

/** Holds what the user has entered in a field since its form was last reset. */
function useEntered() {
  const resets = useContext(Resets);
  const [entered, setEntered] = useState<{ resets: number; text: string }>();
  const text = entered?.resets === resets ? entered.text : undefined;
  return [text, (text: string) => setEntered({ resets, text })] as const;
}

const refusedRepeat = 'Your earlier attempt may have succeeded, so reload the page to check. This attempt failed:';

export interface FormProps {
  submit: string;
  danger?: boolean;
  disabled?: boolean;
  secondary?: ComponentChildren;
  onSubmit: (values: Values) => Promise<void> | void;
}

/** Submits once at a time, shows the error, and moves the focus to the field that the error names. */
export function Form({ submit, danger, disabled, secondary, onSubmit, children }: RenderableProps<FormProps>) {
  const form = useRef<HTMLFormElement>(null);
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState<ApiError>();
  const [resets, setResets] = useState(0);
  // A repeat can be refused because the first attempt worked: it has used up a code, a link or the user's own rights.
  const [lost, setLost] = useState(false);
  useEffect(() => {
    form.current?.querySelector('[role=alert]')?.scrollIntoView({ block: 'nearest' });
    const control = form.current?.querySelector<HTMLElement>('[aria-invalid=true]');
    control?.closest('details')?.setAttribute('open', '');
    control?.focus();
  }, [error]);
  async function run(values: Values) {
    setBusy(true);
    setError(undefined);
    try {
      await onSubmit(values);
      setLost(false);
    } catch (failure) {
      if (isLost(toApiError(failure))) setLost(true);
      setError(inWordsOf(form.current, toApiError(failure)));
    }
    setBusy(false);
  }
  return (
    <form
      ref={form}
      class="stack"
      onReset={() => setResets(resets + 1)}
      onSubmit={(event) => {
        event.preventDefault();
        if (!busy) void run(new Values(event.currentTarget));
      }}
    >
      <InvalidField.Provider value={controlName(form.current, error?.field)}>
        <Resets.Provider value={resets}>{children}</Resets.Provider>
      </InvalidField.Provider>
      <div class="form-actions">
        {error && <Failure error={error}>{lost && !isUnconfirmed(error) && refusedRepeat}</Failure>}
        {secondary}
        <button class={danger ? 'primary danger' : 'primary'} disabled={disabled} aria-busy={busy}>
          {submit}
        </button>
      </div>
    </form>
  );
}

interface FieldProps {
  name: string;
  label: string;
  hint?: string;
  hideLabel?: boolean;
  required?: boolean;
  initial?: string | number | null;
}

/** Returns the attributes of a control, and a function that puts the label and hint around it. */
function useField({ name, label, hint, hideLabel, required }: FieldProps) {
  const id = useId();
  const attributes = {
    id,
    name,
    required,
    'aria-invalid': useContext(InvalidField) === name,
    'aria-describedby': hint && `${id}-hint`,
  };
  const labelled = (control: ComponentChildren) => (
    <div class="field">
      <label for={id} class={hideLabel ? 'visually-hidden' : undefined}>
        {label}
      </label>
      {control}
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  );
  return [attributes, labelled] as const;
}

type InputProps = FieldProps &
  Pick<InputHTMLAttributes, 'placeholder' | 'step' | 'minLength' | 'autocomplete' | 'onInput' | 'onChange'> & {
    /** Not "number": browsers drop the letters of "7 d" from such a field. Use AmountInput. */
    type?: 'email' | 'password' | 'url' | 'date' | 'datetime-local';
  };

/** The `initial` of a datetime-local field is an instant. */
export function Input({ label, hint, hideLabel, initial, ...input }: InputProps) {
  const [attributes, labelled] = useField({ label, hint, hideLabel, ...input });
  const text = String(initial ?? '');
  const value =
    input.type === 'datetime-local'
      ? { defaultValue: localTime(text), 'data-instant': text }
      : { defaultValue: showName(text) };
  return labelled(<input autocomplete="off" spellcheck={false} {...value} {...input} {...attributes} />);
}

/** A field for a count, size or duration, which shows how it understood what is typed. Read it with Values.number. */
export function AmountInput({
  kind,
  words,
  min,
  max,
  placeholder,
  ...field
}: FieldProps & AmountRules & { placeholder?: string }) {
  const [attributes, labelled] = useField(field);
  const initial = typeof field.initial === 'number' ? amounts[kind].text(field.initial) : (field.initial ?? '');
  const [typed, setTyped] = useEntered();
  const follows = typed === undefined;
  // Unless it is selected, a new value of a field that has the focus would stay beside the next keystrokes.
  useLayoutEffect(() => {
    const focused = document.activeElement;
    if (follows && focused?.id === attributes.id) (focused as HTMLInputElement).select();
  }, [initial, follows, attributes.id]);
  const text = readName(typed ?? '');
  let understood = '';
  let problem: string | undefined;
  try {
    const n = text ? readAmount(text, { kind, words, min, max }) : null;
    if (n !== null && amounts[kind].describe(n) !== text) understood = amounts[kind].describe(n);
  } catch (error) {
    problem = toApiError(error).message;
  }
  const echo = `${attributes.id}-echo`;
  return labelled(
    <>
      <input
        ref={(input) => void (input && amountFields.set(input, { kind, words, min, max, label: field.label }))}
        autocomplete="off"
        spellcheck={false}
        placeholder={placeholder}
        defaultValue={initial}
        data-kind={kind}
        onInput={(event) => setTyped(event.currentTarget.value)}
        {...attributes}
        aria-describedby={`${echo} ${attributes['aria-describedby'] ?? ''}`.trim()}
      />
      <small id={echo} class={problem ? 'echo problem' : 'echo'} aria-live="polite">
        {problem ?? (understood && `= ${understood}`)}
      </small>
    </>,
  );
}

export function TextArea(props: FieldProps & { rows?: number }) {
  const [attributes, labelled] = useField(props);
  return labelled(
    <textarea rows={props.rows ?? 6} spellcheck={false} defaultValue={String(props.initial ?? '')} {...attributes} />,
  );
}

interface SelectProps extends FieldProps {
  options: Record<string, string>;
  /** Replaces `initial` if the caller holds the value. */
  value?: string;
  onChange?: (value: string) => void;
}

export function Select(props: SelectProps) {
  const [attributes, labelled] = useField(props);
  const [chosen, setChosen] = useEntered();
  return labelled(
    <select
      {...attributes}
      value={props.value ?? chosen ?? String(props.initial ?? Object.keys(props.options)[0])}
      onInput={(event) => {
        setChosen(event.currentTarget.value);
        props.onChange?.(event.currentTarget.value);
      }}
    >
      {Object.entries(props.options).map(([key, label]) => (
        <option key={key} value={key}>
          {label}
        </option>
      ))}
    </select>,
  );
}

interface CheckboxProps extends Pick<FieldProps, 'name' | 'label' | 'hint'> {
  type?: 'checkbox' | 'radio';
  value?: string;
  initial?: boolean;
  onChange?: () => void;
}

export function Checkbox({ label, hint, initial, ...input }: CheckboxProps) {
  const id = useId();
  return (
    <div class="checkbox">
      <input type="checkbox" id={id} {...input} defaultChecked={initial} aria-describedby={hint && `${id}-hint`} />
      <div>
        <label for={id}>{label}</label>
        {hint && <small id={`${id}-hint`}>{hint}</small>}
      </div>
    </div>
  );
}

export function Fieldset({ legend, children }: RenderableProps<{ legend: string }>) {
  return (
    <fieldset>
      <legend>{legend}</legend>
      <div class="fields">{children}</div>
    </fieldset>
  );
}

/** A checkbox per option. Options map a value to its explanation. */
export function Choices({
  name,
  legend,
  options,
  initial = [],
}: {
  name: string;
  legend: string;
  options: Record<string, string>;
  initial?: string[];
}) {
  return (
    <Fieldset legend={legend}>
      {[...new Set([...Object.keys(options), ...initial])].map((value) => (
        <Checkbox
          key={value}
          name={name}
          value={value}
          label={value}
          hint={options[value]}
          initial={initial.includes(value)}
        />
      ))}
    </Fieldset>
  );
}

/**
 * A row of fields whose values become query parameters of the same names, while the user types. With `submit`, they
 * wait for a button with that label instead.
 */
export function Filters({ submit, children }: RenderableProps<{ submit?: string }>) {
  const params = useParams();
  // A link or Back resets the fields. Their own changes must not, or they would lose the focus.
  const shown = useRef({ params, resets: 0 });
  if (shown.current.params !== params) shown.current = { params, resets: shown.current.resets + 1 };
  function apply(form: HTMLFormElement) {
    const values = new Values(form);
    const changed = [...values.keys()].filter((name) => values.text(name) !== (params[name] ?? ''));
    noteTyping();
    setParams(Object.fromEntries(changed.map((name) => [name, values.text(name)])));
    shown.current.params = route.get().params;
  }
  return (
    <form
      key={shown.current.resets}
      class="toolbar"
      onInput={(event) => !submit && apply(event.currentTarget)}
      onSubmit={(event) => {
        event.preventDefault();
        apply(event.currentTarget);
        refresh();
      }}
    >
      {children}
      {submit ? <button>{submit}</button> : <input type="submit" hidden />}
    </form>
  );
}
