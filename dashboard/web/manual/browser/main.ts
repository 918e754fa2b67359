// Adds to pages that are readable without it. It runs before the body is parsed.
import { startTheme, toggleTheme } from '../../src/lib/theme';
import '../styles/index.css';
import { applyLanguage, startExamples } from './examples';
import { startNavigation } from './navigation';
import { startSearch } from './search';

startTheme();
applyLanguage();

addEventListener('DOMContentLoaded', () => {
  document.querySelector('[data-theme-switch]')?.addEventListener('click', toggleTheme);
  startExamples();
  startNavigation();
  startSearch();
});
