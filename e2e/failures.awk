# Reads the output of a test program that ran with --nocapture, and prints one line for each failed test: its name and its error.
# With one thread, a test's output lies between its name and its result. With several, the output precedes both.
function report(text) {
  gsub(/[ \t]+/, " ", text)
  print "FAILED " name ":" substr(text, 1, 800)
  name = panic = error = reading = ""
}

/^test [^ ]+ \.\.\. / { name = $2; sub(/^test [^ ]+ \.\.\. /, "") }
/^ok$/ { passed = name; name = panic = error = reading = ""; next }
/^FAILED$/ { if (name == "") name = passed; report(substr(panic, 1, 400) error); next }

/^thread .* panicked at / && panic == "" { reading = "panic"; sub(/^thread .* panicked/, "panicked") }
/^(note: run with|stack backtrace:|step )/ { reading = "" }
/^Error: / { reading = "error"; error = ""; sub(/^Error: /, "") }
reading == "panic" { panic = panic " " $0 }
reading == "error" { error = error " " $0 }

END { if (name != "") report(" did not finish" panic error) }
