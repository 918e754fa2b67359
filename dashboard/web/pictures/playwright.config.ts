import { defineConfig } from '@playwright/test';
import base from '../playwright.config';

export default defineConfig(base, { testDir: '.', timeout: 900_000 });
