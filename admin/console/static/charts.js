// Time series charts. A data-chart element draws the values of the data-sample elements with the same name, which
// arrive in live regions. A chart starts with the points in its data-history attribute.
"use strict";

const historySeconds = 900;
const palette = ["#6e6ade", "#12a594", "#e5880c", "#d6409f", "#0090ff", "#8da315", "#e5484d", "#8b8d98"];
const charts = new Map();

function scaled(value, base, units) {
  let i = 0;
  for (; Math.abs(value) >= base && i < units.length - 1; i++) value /= base;
  return Number(value.toPrecision(3)) + units[i];
}

const formats = {
  count: (v) => scaled(v, 1000, ["", "k", "M", "G"]),
  bytes: (v) => scaled(v, 1024, [" B", " KiB", " MiB", " GiB"]),
  seconds: (v) => (v ? scaled(v * 1e6, 1000, [" µs", " ms", " s"]) : "0"),
};

const decimalSteps = (from) => [...Array(15).keys()].flatMap((i) => [1, 2, 5].map((n) => Number(`${n}e${from + i}`)));
const increments = { count: decimalSteps(0), bytes: [...Array(40).keys()].map((i) => 2 ** i), seconds: decimalSteps(-6) };

const clock = (seconds) => new Date(seconds * 1000).toISOString().slice(11, 19);

function createPlot(element, names) {
  const unit = element.dataset.unit ?? "count", format = formats[unit];
  const style = getComputedStyle(element);
  const axis = {
    stroke: () => style.color, font: `11px ${style.fontFamily}`, ticks: { show: false },
    grid: { stroke: () => style.borderTopColor, width: 1 },
  };
  // Without a cursor, the legend shows the latest values.
  const legend = (text) => (plot, value, series, index) => {
    if (index === null) value = plot.data[series].at(-1);
    return value == null ? "–" : text(value);
  };
  return new uPlot({
    width: element.clientWidth, height: 170, padding: [8, 26, 0, 0], cursor: { y: false, drag: { x: false } },
    scales: {
      x: { range: ({ data: [times = []] }) => [Math.min(times[0], times.at(-1) - 60), times.at(-1)] },
      y: { range: (_, min, max) => [0, Math.max(max * 1.15, unit === "seconds" ? 0.0001 : 4)] },
    },
    axes: [
      { ...axis, size: 28, space: 90, grid: { show: false }, values: (_, ticks) => ticks.map(clock) },
      { ...axis, size: 58, space: 32, incrs: increments[unit], values: (_, ticks) => ticks.map(format) },
    ],
    series: [{ label: "UTC", value: legend(clock) }, ...names.map((label, i) => ({
      label, value: legend(format), width: 1.75, points: { show: false },
      stroke: palette[i % palette.length], fill: palette[i % palette.length] + "14",
    }))],
  }, [], element);
}

function drawChart(element, points) {
  const names = [...new Set(points.flatMap((p) => Object.keys(p.values)))].sort();
  let chart = charts.get(element);
  if (chart?.names !== names.join()) {
    chart?.plot.destroy();
    chart = { names: names.join(), plot: createPlot(element, names) };
    charts.set(element, chart);
  }
  chart.points = points;
  chart.plot.setData([points.map((p) => p.time), ...names.map((name) => points.map((p) => p.values[name] ?? null))]);
}

function initialPoints(element, now) {
  return (JSON.parse(element.dataset.history) ?? []).map((p) => ({ time: now - p.age, values: p.values ?? {} }));
}

function collectSamples(root) {
  for (const sample of root.querySelectorAll("[data-sample]")) {
    const element = document.querySelector(`[data-chart="${CSS.escape(sample.dataset.sample)}"]`);
    if (!element) continue;
    const time = Date.now() / 1000;
    const earlier = charts.get(element)?.points ?? initialPoints(element, time);
    const points = earlier.filter((p) => p.time > time - historySeconds);
    if (time - points.at(-1)?.time > 20) points.push({ time: time - 1, values: {} }); // the page was not open
    points.push({ time, values: JSON.parse(sample.dataset.values) ?? {} });
    drawChart(element, points);
  }
}

function redrawCharts() {
  charts.forEach(({ plot }, element) => plot.setSize({ width: element.clientWidth, height: plot.height }));
}

addEventListener("resize", redrawCharts);
collectSamples(document);
