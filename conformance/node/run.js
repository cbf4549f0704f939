// Runs groups of tests against one site. Start it through conformance/policies.

// oidc-provider warns that its settings and this version of Node.js are not for production.
for (const level of ["warn", "info"]) {
  const print = console[level];
  console[level] = (...parts) => String(parts[0]).includes("oidc-provider ") || print(...parts);
}
const { Site } = await import("./site.js");

const [bin, ...groups] = process.argv.slice(2);
const site = new Site();
let [passed, failed] = [0, 0];
try {
  await site.start(bin);
  for (const group of groups) {
    for (const [name, test] of Object.entries((await import(`./${group}.js`)).default)) {
      try {
        await test(site);
        passed += 1;
        console.log(`ok    ${group}: ${name}`);
      } catch (error) {
        failed += 1;
        console.log(`FAIL  ${group}: ${name}\n${error.stack}`);
      }
    }
  }
} catch (error) {
  failed += 1;
  console.log(`FAIL  start\n${error.stack}`);
} finally {
  if (failed > 0) console.log(site.logs());
  await site.stop();
}
console.log(`${passed} passed, ${failed} failed`);
process.exit(failed > 0 ? 1 : 0);
