import { useQuery } from '../../api/query';
import { patchShown } from '../../api/save';
import { session } from '../../api/session';
import { useStore } from '../../lib/store';
import { FormButton } from '../../ui/dialog';
import { Loaded } from '../../ui/feedback';
import { TextArea, type Values } from '../../ui/form';
import { Card, Facts, Page } from '../../ui/layout';
import { Domains } from './domains';
import { Issuers } from './issuers';

const url = '/api/console/settings';

export function ClusterSettings() {
  const { me } = useStore(session);
  const query = useQuery<{ cors_origins: string[] }>(url);
  const save = (opened: object) => (values: Values) =>
    patchShown(url, opened, { cors_origins: values.list('cors_origins') }).then(() => 'Origins saved');
  return (
    <Page title="Settings" about="How applications reach this cluster.">
      <Card
        title="Browser access (CORS)"
        about="Web pages that may call the queue API of this cluster."
        actions={
          query.data && (
            <FormButton label="Edit origins" title="Browser access" onSubmit={save(query.data)}>
              <TextArea
                name="cors_origins"
                label="Allowed origins"
                hint="One per line, such as https://app.example.com."
                initial={query.data.cors_origins.join('\n')}
              />
            </FormButton>
          )
        }
      >
        <Loaded query={query}>
          {(settings) => <Facts of={{ 'Allowed origins': settings.cors_origins.join(', ') || 'None' }} />}
        </Loaded>
      </Card>
      <Domains />
      {(me?.tenant_admin ?? me?.is_operator) ? (
        <Issuers url="/api/console/issuers" />
      ) : (
        <Card
          title="Token issuers"
          about="They apply to all clusters of the organization, so only an admin of every cluster can manage them."
        />
      )}
    </Page>
  );
}
