import { api } from '../api/client';
import { withQuery } from '../lib/router';
import { toastFailure } from './feedback';

async function download(url: string, name: string) {
  const file = new Blob([await api.get<string>(withQuery(url, { format: 'csv' }))], { type: 'text/csv' });
  const link = Object.assign(document.createElement('a'), { href: URL.createObjectURL(file), download: name });
  link.click();
  URL.revokeObjectURL(link.href);
}

export const ExportCSV = ({ url, name }: { url: string; name: string }) => (
  <button onClick={() => void download(url, `${name}.csv`).catch(toastFailure)}>Export CSV</button>
);
