/**
 * The real timers, which a test's fake timers don't replace. The server keeps real time, and a fake
 * timer that is removed before it fires would stop the client for good.
 */

import timers from "node:timers";

export const { clearTimeout, setImmediate, setTimeout } = timers;
