// Runs the browser tests in order, in one tab and against one demo. Start it through .ci/dashboard.

import { Tab, launch } from "./browser.js";
import health from "./health.js";
import { Mesh } from "./mesh.js";
import safety from "./safety.js";
import scale from "./scale.js";
import traffic from "./traffic.js";
import views from "./views.js";

const mesh = new Mesh(process.argv[2]);
const browser = await launch();
let [passed, failed] = [0, 0];
try {
  await mesh.start();
  const dashboard = await mesh.dashboard();
  const tab = await Tab.open(browser, dashboard.url);
  for (const [name, test] of Object.entries({ ...health, ...views, ...traffic, ...safety, ...scale })) {
    const start = Date.now();
    try {
      await test({ mesh, dashboard, browser, tab });
      passed++;
      console.log(`ok   ${name} (${((Date.now() - start) / 1000).toFixed(1)} s)`);
    } catch (error) {
      failed++;
      console.log(`FAIL ${name}\n${error.stack.replace(/^/gm, "     ")}`);
    }
  }
} finally {
  await browser.close();
  await mesh.stop();
}
console.log(`${passed} passed, ${failed} failed`);
process.exitCode = failed ? 1 : 0;
