// Applies the chosen theme before the first paint. Without a choice, that of the system applies.
document.documentElement.dataset.theme = localStorage.getItem("theme") ?? "";
