// Repeated work that lasts as long as a view.

/** Runs a task now, and again `interval` milliseconds after each run. It rests while the tab is hidden.
 * @param {AbortSignal} signal
 * @param {number} interval
 * @param {() => unknown} task */
export async function poll(signal, interval, task) {
  await task();
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, interval));
    if (signal.aborted) return;
    if (!document.hidden) await task();
  }
}
