import { render } from 'preact';
import { startRouter } from './lib/router';
import { startTheme } from './lib/theme';
import { App } from './shell/app';
import './styles/index.css';

startTheme();
startRouter();
render(<App />, document.body.appendChild(document.createElement('div')));
