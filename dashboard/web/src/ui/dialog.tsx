import { Plus, X } from 'lucide-preact';
import { Fragment, type RenderableProps, type VNode } from 'preact';
import { useId, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { forgetLostWrites } from '../api/client';
import { isUnconfirmed, toApiError } from '../api/http';
import { refresh, type Query } from '../api/query';
import { can, currentCluster, onOperatorPage, session, standalone, type Role } from '../api/session';
import { showName } from '../lib/names';
import { route } from '../lib/router';
import { Store, useStore } from '../lib/store';
import { Failure, Notice, toast } from './feedback';
import { Form, Input, type FormProps, type Values } from './form';
import { Facts, IconButton } from './layout';

const current = new Store<VNode | null>(null);
let opened = 0;

/** Shows a dialog in place of any other. It keeps the props it was opened with while the page refreshes. */
export const openDialog = (dialog: VNode) => current.set(<Fragment key={++opened}>{dialog}</Fragment>);

export function closeDialog() {
  forgetLostWrites();
  current.set(null);
}

export function DialogHost() {
  // A dialog must not outlive its page: it would act on whichever cluster is selected next.
  useLayoutEffect(() => route.subscribe(closeDialog), []);
  useLayoutEffect(() => closeDialog, []);
  return <div>{useStore(current)}</div>;
}

interface ButtonProps {
  label: string;
  kind?: 'create' | 'primary' | 'danger';
  /** Hides the button from users without this role. */
  needs?: Role;
}

/** A button that opens its child, a dialog. */
export function Opens({ label, kind, needs, children }: ButtonProps & { children: VNode }) {
  if (needs && !can(needs)) return null;
  return (
    <button type="button" class={kind === 'create' ? 'primary' : kind} onClick={() => openDialog(children)}>
      {kind === 'create' && <Plus />}
      {label}
    </button>
  );
}

interface DialogProps {
  title: string;
  wide?: boolean;
}

export function Dialog({ title, wide, children }: RenderableProps<DialogProps>) {
  const element = useRef<HTMLDialogElement>(null);
  const id = useId();
  useLayoutEffect(() => {
    const dialog = element.current;
    dialog?.showModal();
    return () => dialog?.close(); // returns the focus to the button that opened it
  }, []);
  return (
    <dialog ref={element} class={wide ? 'wide' : undefined} aria-labelledby={id} onCancel={closeDialog}>
      <div class="stack">
        <h2 id={id}>{title}</h2>
        {children}
      </div>
      <IconButton icon={X} label="Close" onClick={closeDialog} />
    </dialog>
  );
}

interface FormDialogProps extends DialogProps, Omit<FormProps, 'onSubmit' | 'secondary'> {
  /** The label of the button that closes it without a change. */
  dismiss?: string;
  /** Returns a message that confirms the change, or the next dialog. */
  onSubmit: (values: Values) => Promise<string | VNode>;
}

export function FormDialog({ title, wide, dismiss, onSubmit, children, ...form }: RenderableProps<FormDialogProps>) {
  async function submit(values: Values) {
    const self = current.get();
    const result = await onSubmit(values).finally(refresh);
    if (current.get() === self) closeDialog();
    if (typeof result === 'string') toast(result);
    else openDialog(result);
  }
  return (
    <Dialog title={title} wide={wide}>
      <Form
        {...form}
        onSubmit={submit}
        secondary={
          <button type="button" onClick={closeDialog}>
            {dismiss ?? 'Cancel'}
          </button>
        }
      >
        {children}
      </Form>
    </Dialog>
  );
}

type FormButtonProps = ButtonProps & Partial<FormDialogProps> & Pick<FormDialogProps, 'onSubmit'>;

/** A button that opens a FormDialog. Its children are the fields. */
export const FormButton = ({ label, kind, needs, ...dialog }: RenderableProps<FormButtonProps>) => (
  <Opens label={label} kind={kind} needs={needs}>
    <FormDialog title={label} submit="Save" {...dialog} />
  </Opens>
);

/** The label and look of a button that edits `existing`, or else creates a resource. */
export const editOrCreate = (noun: string, existing?: object): ButtonProps & DialogProps =>
  existing ? { label: 'Edit', title: `Edit ${noun}` } : { label: `New ${noun}`, title: `New ${noun}`, kind: 'create' };

/** Names by their labels, such as `{ Queue: 'orders', Partition: 'eu' }`. Those without a value are left out. */
export type Names = Record<string, string | null | undefined>;

const scopes = {
  cluster: () => (standalone ? { Broker: location.host } : { Cluster: currentCluster()?.slug }),
  organization: () => ({ Organization: currentCluster()?.tenant_slug ?? session.get().me?.tenant_slug }),
  account: () => ({ Account: session.get().me?.email }),
  service: () => ({ Service: location.host }),
} satisfies Record<string, () => Names>;

const scopeOfPage = () => (onOperatorPage() ? 'service' : route.get().page === 'account' ? 'account' : 'cluster');

interface ConfirmProps extends Pick<FormDialogProps, 'title' | 'wide' | 'dismiss' | 'disabled' | 'onSubmit'> {
  /** Where the action applies, if that differs from the subject of the open page. */
  scope?: keyof typeof scopes;
  /** What it applies to, with every filter. */
  target?: Names;
  /** How much it affects, such as "12 jobs". The button waits for a query, but a failed one does not block it. */
  count: string | Query<string>;
  /** A name that the user must type first, for actions that lose data. */
  typed?: string;
  /** The label of the button, if it differs from the title. */
  submit?: string;
  /** For actions that destroy nothing, such as a retry. */
  harmless?: boolean;
  /** For actions whose repeat the server cannot recognize. If the outcome is unknown, the button is disabled. */
  once?: boolean;
  /** Replaces FormDialog, for example with FreshLoginDialog. */
  frame?: typeof FormDialog;
}

/** The confirmation of every destructive action. Its children are paragraphs on the consequences, and any fields. */
export function Confirm({
  scope = scopeOfPage(),
  target,
  count,
  typed,
  harmless,
  once,
  disabled,
  frame: Frame = FormDialog,
  children,
  ...dialog
}: RenderableProps<ConfirmProps>) {
  const [text, setText] = useState('');
  const [mayHaveRun, setMayHaveRun] = useState(false);
  const submit = (values: Values) =>
    dialog.onSubmit(values).catch((failure: unknown) => {
      if (once) setMayHaveRun(isUnconfirmed(toApiError(failure)));
      throw failure;
    });
  const expected = typed === undefined ? '' : showName(typed) || 'delete';
  const { data, error } = typeof count === 'string' ? { data: count } : count;
  const affects = data ?? (error && 'Unknown');
  const names = Object.entries<Names[string]>({ ...scopes[scope](), ...target }).flatMap(([label, name]) =>
    name ? [[label, showName(name)] as const] : [],
  );
  return (
    <Frame
      {...dialog}
      submit={dialog.submit ?? dialog.title}
      danger={!harmless}
      disabled={!affects || text.trim() !== expected || mayHaveRun || disabled}
      onSubmit={submit}
    >
      <div class="confirm-summary" aria-live="polite">
        <Facts of={{ ...Object.fromEntries(names), Affects: affects ?? 'Counting…' }} />
      </div>
      {error && <Failure error={error} />}
      {children}
      {expected && (
        <Input name="confirm" label={`Type “${expected}” to confirm`} onInput={(e) => setText(e.currentTarget.value)} />
      )}
      {mayHaveRun && <Notice>A repeat would also affect newer messages. Close this dialog and check first.</Notice>}
    </Frame>
  );
}

interface ConfirmButtonProps extends Omit<ConfirmProps, 'title' | 'count' | 'onSubmit'>, Omit<ButtonProps, 'kind'> {
  title?: string;
  /** Not a query, because an open dialog keeps its props. To load a count, wrap Confirm in a component. */
  count: string;
  run: () => Promise<unknown>;
  /** The message after `run` has succeeded. */
  done: string;
}

/** A button that opens a Confirm. Its children are the text of one paragraph. */
export const ConfirmButton = ({ label, title, run, done, children, ...rest }: RenderableProps<ConfirmButtonProps>) => (
  <Opens label={label} needs={rest.needs} kind={rest.harmless ? undefined : 'danger'}>
    <Confirm {...rest} title={title ?? label} onSubmit={() => run().then(() => done)}>
      <p>{children}</p>
    </Confirm>
  </Opens>
);
