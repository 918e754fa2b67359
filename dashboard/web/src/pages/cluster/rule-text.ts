// Puts an issuer's rule into words, for the list of issuers and the audit log.
import type { ClaimCondition, IssuerRule } from '../../api/control';
import { keyLimits, showLimit } from '../../api/limits';
import { describeRestriction } from './restrictions';

const showClaim = (claim: string | string[]) => [claim].flat().join(' › ');

/** Values are written as JSON, so that true differs from "true". */
const describeCondition = ({ claim, value, prefix }: ClaimCondition) =>
  `${showClaim(claim)} ${prefix ? 'begins with' : 'is'} ${JSON.stringify(prefix ?? value)}`;

export function describeRule(rule: IssuerRule): string {
  const { when = [], roles, scopes, clusters, limits = {}, partition_claim, group } = rule;
  const ownLimits = keyLimits.filter((l) => typeof limits[l.field] === 'number');
  const parts = [
    `If ${[rule, ...when].map(describeCondition).join(' and ')}`,
    roles?.length && `Roles ${roles.join(', ')}`,
    scopes?.length && `Scopes ${scopes.join(', ')}`,
    clusters ? `On ${clusters.join(', ')}` : 'On all clusters',
    ...describeRestriction(rule.only),
    partition_claim && `Only the partition in the claim ${showClaim(partition_claim)}`,
    group && `Group ${group}`,
    ...ownLimits.map((l) => `${l.label} ${showLimit(l, limits[l.field])}`),
  ];
  return parts.filter(Boolean).join('; ');
}
