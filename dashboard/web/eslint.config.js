import js from '@eslint/js';
import hooks from 'eslint-plugin-react-hooks';
import { defineConfig } from 'eslint/config';
import ts from 'typescript-eslint';

export default defineConfig(
  { ignores: ['test-results'] },
  js.configs.recommended,
  ts.configs.strictTypeChecked,
  {
    languageOptions: { parserOptions: { projectService: true } },
    rules: {
      'no-undef': 'off', // tsc checks this
      'no-empty-pattern': ['error', { allowObjectPatternsAsParameters: true }],
      '@typescript-eslint/no-confusing-void-expression': ['error', { ignoreArrowShorthand: true }],
      '@typescript-eslint/restrict-template-expressions': ['error', { allowNumber: true }],
    },
  },
  { files: ['src/**/*.{ts,tsx}'], extends: [hooks.configs['recommended-latest']] },
  {
    files: ['src/{pages,shell}/**/*.{ts,tsx}'],
    ignores: ['src/pages/organization/fresh.tsx'], // it ends only the session that it has just replaced
    rules: {
      'no-restricted-syntax': [
        'error',
        ...[
          'JSXAttribute[name.name="danger"]',
          'JSXOpeningElement[name.name="FormButton"] Literal[value="danger"]',
          'JSXElement:has(> JSXOpeningElement:has(Literal[value="danger"])) > JSXElement[openingElement.name.name=/^(Form|FreshLogin)?Dialog$/]',
          'Program:not(:has(JSXIdentifier[name=/^Confirm(Button)?$/])) MemberExpression[object.name="api"][property.name="delete"]',
        ].map((selector) => ({ selector, message: 'Use Confirm or ConfirmButton for a destructive action.' })),
      ],
    },
  },
);
