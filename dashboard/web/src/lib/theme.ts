import { Store } from './store';

const system = matchMedia('(prefers-color-scheme: dark)');
const preferred = () => localStorage.getItem('theme') ?? (system.matches ? 'dark' : 'light');

export const theme = new Store(preferred());

function apply() {
  document.documentElement.dataset.theme = preferred();
  theme.set(preferred());
}

export function startTheme() {
  apply();
  system.addEventListener('change', apply);
}

export function toggleTheme() {
  localStorage.setItem('theme', theme.get() === 'dark' ? 'light' : 'dark');
  apply();
}
