// The live tail: puts new messages on top of the list, and says if the console skips some.
const ROWS_MAX = 200;

function counted(count, noun) {
  return `${count.toLocaleString("en")} ${noun}${count === 1 ? "" : "s"}`;
}

export function follow() {
  const status = document.getElementById("tail");
  const button = document.getElementById("stop");
  const rows = document.getElementById("rows");
  const source = new EventSource(status.dataset.source);
  const seen = { shown: 0, skipped: 0, note: "" };

  function say(state) {
    const skipped = `${seen.skipped.toLocaleString("en")} skipped`;
    const sampling = `This is a sample of at most ${status.dataset.rate} a second: ${skipped}.`;
    const parts = [`${state}: ${counted(seen.shown, "new message")}.`, seen.skipped ? sampling : "", seen.note];
    status.textContent = parts.join(" ");
    status.dataset.state = state;
  }

  function stop(why) {
    source.close();
    seen.note = why;
    button.hidden = true;
    say("Stopped");
  }

  function add(row) {
    rows.prepend(new DOMParser().parseFromString(row, "text/html").body.firstChild);
    seen.shown += 1;
    // A row that the user has unfolded stays.
    if (rows.children.length > ROWS_MAX) [...rows.children].findLast((old) => !old.open).remove();
  }

  source.onopen = () => say("Live");
  // The browser would connect again, and repeat all messages since the page was loaded.
  source.onerror = () => stop("The console has refused or ended the tail; start it again.");
  source.onmessage = ({ data }) => {
    const { row, skipped, note, error } = JSON.parse(data);
    if (error) return stop(error);
    if (row) add(row);
    seen.skipped += skipped ?? 0;
    seen.note = note ?? seen.note;
    say("Live");
  };
  button.addEventListener("click", () => stop(""));
}
