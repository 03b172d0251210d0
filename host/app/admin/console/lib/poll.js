// Repeated work that lasts as long as a view.

/** Runs a task now, and again `interval` milliseconds after each run. It rests while the tab is hidden.
 * @param {AbortSignal} signal
 * @param {number | (() => number)} interval
 * @param {() => unknown} task */
export async function poll(signal, interval, task) {
  await task();
  for (;;) {
    const pause = typeof interval === "number" ? interval : interval();
    await new Promise((resolve) => setTimeout(resolve, pause));
    if (signal.aborted) return;
    if (!document.hidden) await task();
  }
}
