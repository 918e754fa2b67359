import { explainProblem, pausesOf, useMaintenance, type Maintenance } from '../../api/maintenance';
import { Notice } from '../../ui/feedback';

export function Pauses({ of }: { of?: Maintenance }) {
  const pauses = pausesOf(of);
  return pauses.length || of?.problem ? (
    <Notice tone={of?.problem ? 'bad' : 'warn'}>
      {of?.problem && <p>{explainProblem(of.problem)}</p>}
      {pauses.map(({ label, effect }) => (
        <p key={label}>
          <strong>{label} by an operator.</strong> {effect}
        </p>
      ))}
    </Notice>
  ) : null;
}

/** Stands above a cluster's pages, since a pause or a database problem explains what any of them shows. */
export const ClusterPauses = () => <Pauses of={useMaintenance().data} />;
