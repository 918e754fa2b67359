import { expect, test } from '@playwright/test';
import { clusterRates } from '../src/api/throughput';

test('idle minutes are zero, and minutes not yet recorded are left out', () => {
  const at = (seconds: number) => new Date(seconds * 1000).toISOString();
  const dataPoints = [{ timestamp: at(120), messages: 600, popMessages: 120, ackMessages: 30 }];
  expect(clusterRates({ from: at(30), to: at(302), dataPoints })).toEqual([
    [60, 0, 0, 0],
    [120, 10, 2, 0.5],
    [180, 0, 0, 0],
  ]);
});
