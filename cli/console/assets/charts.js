// Shows the values under the pointer in the legend of a chart.

// A reading is [x in percent, time, values]. Without a place, this shows the last one.
function read(chart, place) {
  const readings = JSON.parse(chart.dataset.readings);
  if (readings.length === 0) return;
  const distance = ([x]) => Math.abs(x - (place ?? 100));
  const [x, time, values] = readings.reduce((a, b) => (distance(b) <= distance(a) ? b : a));
  for (const [at, figure] of chart.querySelectorAll(".legend strong").entries()) {
    figure.textContent = values[at];
  }
  chart.querySelector(".when").textContent = place === null ? "" : `at ${time} UTC`;
  chart.querySelector(".cursor").setAttribute("d", place === null ? "" : `M${x},0V100`);
}

export function followPointer() {
  let chart = null;
  let place = null;
  document.addEventListener("pointermove", ({ target, clientX }) => {
    const plot = target.closest?.(".chart svg");
    const hovered = plot?.parentElement ?? null;
    if (chart && chart !== hovered) read(chart, null);
    chart = hovered;
    if (!chart) return;
    const { left, width } = plot.getBoundingClientRect();
    place = ((clientX - left) * 100) / width;
    read(chart, place);
  });
  document.addEventListener("refreshed", () => chart?.dataset.readings && read(chart, place));
}
