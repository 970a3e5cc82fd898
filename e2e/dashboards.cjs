// Formats the values of a healthy cluster as Grafana does. Each unit must be known, and no value may be red.
// A tile must show the present, and be red without data.
// The argument is a JSON file with a list of {name, panel, values}; dashboards.sh installs the packages.
"use strict";
const { readFileSync } = require("node:fs");
const { JSDOM } = require("jsdom");

// @grafana/data reads these when it is loaded
globalThis.window = new JSDOM("", { url: "http://localhost" }).window;
for (const name of ["document", "navigator", "localStorage"]) {
  Object.defineProperty(globalThis, name, { value: window[name], configurable: true });
}
const { createTheme, getDisplayProcessor, getFieldDisplayValues, getValueFormatterIndex } = require("@grafana/data");

const theme = createTheme();
// what Grafana gives a panel without thresholds
const DEFAULT_THRESHOLDS = { mode: "absolute", steps: [{ color: "green", value: null }, { color: "red", value: 80 }] };

/** @param {string} colour as #RRGGBB */
function isRed(colour) {
  const [red, green, blue] = [1, 3, 5].map((at) => parseInt(colour.slice(at, at + 2), 16));
  return red > 2 * green && red > 2 * blue;
}

/**
 * @param {{type: string, fieldConfig: {defaults: Record<string, any>}}} panel
 * @param {number[]} values
 * @returns {string[]}
 */
function faults(panel, values) {
  const { unit, color, thresholds = DEFAULT_THRESHOLDS } = panel.fieldConfig.defaults;
  const found = unit in getValueFormatterIndex() ? [] : [`the unit ${unit} is unknown`];
  const steps = thresholds.steps.map((step) => ({ ...step, value: step.value ?? -Infinity }));
  const mode = panel.type === "timeseries" ? "palette-classic" : "thresholds";
  const config = { unit, color: color ?? { mode }, thresholds: { ...thresholds, steps } };
  const display = getDisplayProcessor({ field: { type: "number", config, values }, theme });
  const red = values.map(display).filter((shown) => isRed(shown.color));
  return found.concat(red.map((shown) => `${shown.text} is red`));
}

/**
 * @param {Record<string, any>} tile
 * @returns {string[]}
 */
function faultsWithoutData({ fieldConfig, options, targets }) {
  const { reduceOptions } = options;
  const [empty] = getFieldDisplayValues({ data: [], fieldConfig, reduceOptions, theme, replaceVariables: String });
  const found = isRed(empty.display.color) ? [] : ["it is not red without data"];
  return found.concat(targets.every((target) => target.instant) ? [] : ["it keeps showing an earlier value"]);
}

const panels = JSON.parse(readFileSync(process.argv[2], "utf8"));
const found = panels.flatMap(({ name, panel, values }) => {
  const all = faults(panel, values).concat(panel.type === "stat" ? faultsWithoutData(panel) : []);
  return all.map((fault) => `${name}: ${fault}`);
});
console.log(found.join("\n") || `${panels.length} queries have known units, and none is red`);
process.exit(found.length ? 1 : 0);
