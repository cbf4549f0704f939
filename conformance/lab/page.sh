# shellcheck shell=bash
# Runs the `sh` blocks of a page of the manual in the current shell, which must have `set -e`. Source it.
#
#   <!-- part: NAME -->     the blocks below belong to this part
#   <!-- expect: TEXT -->   the output of the block above must contain this, after the text of the previous such comment
#
# A `text` block shows the output of the `sh` block above it, if no heading or part lies between them. Each of its lines must be a
# whole line of that output, in order. `...` stands for any text, and the amount of white space does not matter.
#
# The caller defines `enter_part NAME`, which sets `selected` to yes if that part is to run, and calls `report_failure` on exit.

# Lines that do not run as written, and what runs instead.
declare -A substitutions=()
blocks_run=0 last_block='' block_place='' block_output=''
# A failing block exits with its output still redirected, so it is reported to descriptor 3.
exec 3>&2

page_error() {
  echo "error: $*" >&2
  exit 1
}

# Prints the block that was running or being checked, if any, with its output.
report_failure() {
  [[ -n $last_block ]] || return 0
  printf 'FAIL  %s\n%s--- output:\n' "$block_place" "$last_block" >&3
  cat "$block_output" >&3
}

report_success() {
  [[ -n $last_block ]] || return 0
  printf 'ok    %-30s %.90s\n' "$block_place" "${last_block%%$'\n'*}"
  [[ -z ${SHOW_OUTPUT:-} ]] || cat "$block_output"
  blocks_run=$((blocks_run + 1))
  last_block=''
}

# Must not be part of a condition, so that the first command that fails ends the shell.
run_block() {
  # The demo and the test cluster are local, so no request may go to an HTTP proxy.
  local -x no_proxy='*' NO_PROXY='*'
  last_block=$1
  # Bash 5.2 prints internal errors if `set -e` itself ends an `eval` in a function.
  set -o errtrace
  trap exit ERR
  eval "$1" </dev/null >"$block_output" 2>&1
}

# check_shown LINE: drops the lines of `unshown` up to the one that LINE shows.
check_shown() {
  local words rest pattern=''
  read -ra words <<<"$1"
  rest=${words[*]}
  [[ -n $rest && $rest != ... ]] || return 0
  while [[ $rest == *...* ]]; do
    pattern+=$(quote_pattern "${rest%%...*}")'*'
    rest=${rest#*...}
  done
  pattern+=$(quote_pattern "$rest")
  while ((${#unshown[@]})); do
    read -ra words <<<"${unshown[0]//$'\r'/}"
    unshown=("${unshown[@]:1}")
    # shellcheck disable=SC2053 # it is a pattern
    [[ ${words[*]} != $pattern ]] || return 0
  done
  page_error "the page shows a line that is missing from the output, or out of order: $1"
}

# shellcheck disable=SC2001 # before Bash 5.2, a replacement cannot refer to the match
quote_pattern() { sed 's/[][\\*?()|]/\\&/g' <<<"$1"; }

# run_page PAGE: exits at the first failure. It writes the file `output` in the current folder.
run_page() {
  local lines index line part='' selected=no in_block=no block='' unmatched='' run_before=$blocks_run
  local in_text=no shows_output=no unshown=()
  block_output=$PWD/output
  mapfile -t lines <"$1"
  for index in "${!lines[@]}"; do
    line=${lines[index]}
    if [[ $in_text == yes ]]; then
      if [[ $line == '```' ]]; then in_text=no; else check_shown "$line"; fi
    elif [[ $in_block == yes && $line != '```' ]]; then
      [[ -z $line ]] || line=${substitutions[$line]:-$line}
      block+=$line$'\n'
    elif [[ $in_block == yes ]]; then
      in_block=no
      [[ $selected == yes ]] || continue
      run_block "$block"
      unmatched=$(<"$block_output") shows_output=yes
      mapfile -t unshown <"$block_output"
    elif [[ $line == '```text' ]]; then
      in_text=$shows_output
    elif [[ $line == '##'* ]]; then
      shows_output=no
    elif [[ $line == '```sh' ]]; then
      report_success
      in_block=yes block='' block_place=${1##*/}:$((index + 1))
      [[ -n $part ]] || page_error "$block_place: this block belongs to no part"
    elif [[ $line =~ ^'<!-- expect: '(.*)' -->'$ && $selected == yes ]]; then
      [[ $unmatched == *"${BASH_REMATCH[1]}"* ]] || page_error "missing from the output, or out of order: ${BASH_REMATCH[1]}"
      unmatched=${unmatched#*"${BASH_REMATCH[1]}"}
    elif [[ $line =~ ^'<!-- part: '(.*)' -->'$ ]]; then
      part=${BASH_REMATCH[1]} selected=no shows_output=no
      report_success
      enter_part "$part"
    fi
  done
  report_success
  ((blocks_run > run_before)) || page_error "found no commands in $1"
}
