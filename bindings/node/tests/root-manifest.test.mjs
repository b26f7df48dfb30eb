// npm cannot install a subfolder of a git repository, so the root has a package.json of its own. install-from-sources installs it.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

/** @param {string} folder */
const manifestIn = (folder) => JSON.parse(readFileSync(new URL(`${folder}/package.json`, import.meta.url), "utf8"));
const [root, real] = [manifestIn("../../.."), manifestIn("..")];

test("the_root_manifest_describes_the_same_package", () => {
  const mayDiffer = ["description", "keywords", "repository", "private", "scripts", "devDependencies"];
  for (const field of Object.keys({ ...root, ...real }).filter((name) => !mayDiffer.includes(name))) {
    assert.deepEqual(root[field], real[field], `"${field}" differs between the two package.json files`);
  }
  for (const [name, range] of Object.entries(root.devDependencies)) {
    assert.equal(range, real.devDependencies[name], name);
  }
});

test("the_root_manifest_cannot_be_published", () => {
  assert.equal(root.private, true);
});
