# Turns the output of `coracle VERB --help` into a man page. Variables: command, version, date.
# The flags of all verbs (the section "Server") are left to coracle(1).

function escape(text,    parts, count, i) {
  count = split(text, parts, /\\/)
  text = parts[1]
  for (i = 2; i <= count; i++) text = text "\\e" parts[i]
  gsub(/-/, "\\-", text)
  gsub(/'/, "\\(aq", text)
  gsub(/…/, "...", text)
  while (match(text, /`[^`]+`/))
    text = substr(text, 1, RSTART - 1) "\\fB" substr(text, RSTART + 1, RLENGTH - 2) "\\fR" substr(text, RSTART + RLENGTH)
  return "\\&" text
}

function trim(text) {
  sub(/^ +/, "", text)
  return text
}

BEGIN {
  page = command
  gsub(/ /, "-", page)
  is_main = command == "coracle"
  printf ".TH %s 1 %s \"coracle %s\" \"Coracle\"\n.nh\n.ad l\n", toupper(page), date, version
}

NR == 1 {
  summary = $0
  sub(/\. .*/, "", summary)
  gsub(/`/, "", summary)
  printf ".SH NAME\n%s \\- %s\n", page, substr(escape(summary), 3)
}

/^Usage: / {
  section = "Usage"
  printf ".SH SYNOPSIS\n%s\n.SH DESCRIPTION\n%s", escape(substr($0, 8)), description
  next
}

section == "" {
  if (NF) description = description (NR > 1 ? ".PP\n" : "") escape($0) "\n"
  next
}

/^[A-Z][A-Za-z ]*:$/ {
  section = substr($0, 1, length($0) - 1)
  if (section != "Server") printf ".SH \"%s\"\n", toupper(section)
  else if (is_main) print ".SH \"OPTIONS OF ALL COMMANDS\""
  next
}

!NF || (section == "Server" && !is_main) { next }

# An item is indented by two spaces, or by six if it is a flag without a short form. Its text follows on this line or the next.
/^  [^ ]/ || /^      --/ {
  term = trim($0)
  text = ""
  if (match(term, /  +/)) {
    text = substr(term, RSTART + RLENGTH)
    term = substr(term, 1, RSTART - 1)
  }
  if (section ~ /[Cc]ommands$/ && term != "help") printf ".TP\n\\fB%s\\fR(1)\n", escape(page "-" term)
  else printf ".TP\n\\fB%s\\fR\n", escape(term)
  if (text != "") print escape(text)
  next
}

{ print escape(trim($0)) }

END {
  if (!is_main) {
    print ".SH \"SEE ALSO\"\n\\fBcoracle\\fR(1) has the options of all commands."
    exit
  }
  print ".SH FILES"
  print ".TP\n.I /etc/coracle/options\nOptions of the service."
  print ".TP\n.I /var/lib/coracle\nThe node's data: the cluster's state and keys, images, volumes and snapshots."
}
