#!/bin/sh
# Tests how this machine's SMB client gets through each fault of `holdfast dev`, and writes a report.
# For macOS and Linux; needs curl and perl. docs/client-kit.md explains the results.
set -u
if [ $# -lt 2 ] || [ ! -d "$1" ]; then
    cat >&2 <<'USAGE'
usage: failover-kit.sh DIRECTORY URL [FAULT...]
  DIRECTORY  where the share of `holdfast dev --listen ADDRESS` is mounted
  URL        the address that it has printed after "watch"
  FAULT      only these faults
Environment: KIT_ON is the request with which faults begin (write), KIT_REPORT the report's file (holdfast-report.txt).
USAGE
    exit 2
fi
share=$1 url=${2%/}
shift 2
moment=${KIT_ON:-write} report=${KIT_REPORT:-holdfast-report.txt}
top=holdfast-kit-$(date +%Y%m%d-%H%M%S)-$$
listed_files=100
scratch=$(mktemp -d) || exit 2
trap 'rm -rf "$scratch"' EXIT
trap 'control POST heal 1 >/dev/null; exit 130' INT TERM

say() { printf '%s\n' "$*" | tee -a "$report"; }
give_up() {
    say "The kit cannot go on: $*"
    exit 2
}

# control METHOD ROUTE EXPRESSION: prints an expression of Perl over the response, which is $_.
control() {
    curl --silent --show-error --noproxy '*' --max-time 120 --request "$1" "$url/$2" >"$scratch/response" &&
        perl -MJSON::PP -0777 -ne '$_ = decode_json($_); die "$_->{error}\n" if $_->{error}; print join " ", '"$3" "$scratch/response"
}

# Opens and locks a file, and appends each line of its input. It answers each with an empty line, or with the error.
# Linux lets only the process that has taken a lock write to the file.
append_under_lock() {
    perl -MIO::Handle -MFcntl=:flock -e '$| = 1; open(F, "+>", $ARGV[0]) && flock(F, LOCK_EX | LOCK_NB) or die "$!\n";
        while (<STDIN>) { print syswrite(F, $_) && F->sync ? "\n" : "$!\n" }' "$1"
}

# append_to_held_file LINE: leaves the reason of a failure in $answer.
append_to_held_file() { (echo "$1" >&8) && read -r answer <&9 && [ -z "$answer" ]; }

# store SOURCE NAME
store() {
    cp "$1" "$share/$work/$2" &&
        perl -MIO::Handle -e 'open(F, "+<", $ARGV[0]) && F->sync && close(F) or die "$!\n"' "$share/$work/$2"
}

# has_content NAME SOURCE: asks the server, because the client may answer from its cache.
has_content() {
    [ "$(control GET "file?path=$work/$1" '$_->{sha256}')" = "$(shasum -a 256 <"$2" | cut -d ' ' -f 1)" ]
}

save_by_renaming() { store "$scratch/new" document.new && mv -f "$share/$work/document.new" "$share/$work/document"; }
list() { ls "$share/$top/listed" >"$scratch/listing"; }

# attempt STEP COMMAND...: a step that reports its failure is an error, which is right only if the disk is full.
attempt() {
    step=$1
    shift
    "$@" 2>"$scratch/error" && return
    if [ "$fault" = disk-full ]; then notes="$notes; $step failed and said so"; else problem "$step: ERROR $(head -n 1 "$scratch/error")"; fi
    return 1
}
problem() { problems="$problems; $*"; }

# Opens and locks a file, and remembers the server's id of that handle.
hold_file() {
    append_under_lock "$share/$work/held" <"$scratch/lines" >"$scratch/answers" &
    exec 8>"$scratch/lines" 9<"$scratch/answers"
    append_to_held_file before &&
        handles=$(control GET "file?path=$work/held" 'map $_->{id}, @{$_->{opens}}') && [ -n "$handles" ]
}

# A client may open the file again without telling its program. The lock was then free for others meanwhile.
check_held_file() {
    append_to_held_file after || lost="writing fails: $answer"
    current=$(control GET "file?path=$work/held" 'map $_->{id}, grep $_->{node}, @{$_->{opens}}')
    # shellcheck disable=SC2086 # One id on each line.
    [ -n "$(printf '%s\n' $handles $current | sort | uniq -d)" ] || lost=${lost:-the program was not told}
    if [ -z "$lost" ]; then
        has_content held "$scratch/held" || problem "lock: WRONG DATA"
        perl -MFcntl=:flock -e 'exit(open(F, "+<", $ARGV[0]) && flock(F, LOCK_EX | LOCK_NB) ? 1 : 0)' "$share/$work/held" ||
            problem "lock: NOT HELD"
    fi
    if [ "$fault" != handle-gone ]; then
        [ -z "$lost" ] || problem "lock: HANDLE LOST ($lost)"
    elif [ -n "$lost" ]; then
        notes="$notes; HANDLE LOST, as this fault intends ($lost)"
    elif [ -z "$cancelled" ]; then
        problem "the kit has not noticed the loss of the handle"
    fi
}

test_fault() {
    work=$top/$fault problems='' notes='' lost='' started=$(date +%s)
    { mkdir "$share/$work" && store "$scratch/old" document && hold_file; } ||
        give_up "the preparation for $fault has failed. Is $share the top directory of the cluster's share?"
    case $fault in break-*) on="break" ;; *) on=$moment ;; esac
    control POST "faults/$fault?on=$on" 1 >/dev/null || give_up "the cluster has refused the fault $fault"
    copied='' saved='' listed=''
    attempt copy store "$scratch/data" copy && copied=yes
    attempt save save_by_renaming && saved=yes
    attempt listing list && listed=yes
    { cancelled=$(control POST heal '@{$_->{cancelled_faults}}') && control GET wait 1 >/dev/null; } ||
        give_up "the cluster has not recovered from $fault"

    [ -z "$copied" ] || has_content copy "$scratch/data" || problem "copy: WRONG DATA"
    has_content document "$scratch/new" || { [ -z "$saved" ] && has_content document "$scratch/old"; } ||
        problem "save: WRONG DATA"
    [ -z "$listed" ] || [ "$(grep -c '^file' "$scratch/listing")" -eq $listed_files ] || problem "listing: INCOMPLETE"
    check_held_file
    exec 8>&- 9<&-
    wait

    if [ -n "$problems" ]; then
        result="FAILED$problems" failed=$((failed + 1))
    elif [ -n "$cancelled" ]; then
        result="skipped; the client gave no occasion for it" skipped=$((skipped + 1))
    else
        result=passed passed=$((passed + 1))
    fi
    say "$(printf '%-16s %3s s  %s' "$fault" $(($(date +%s) - started)) "$result$notes")"
}

: >"$report" || exit 2
say "Holdfast client kit, $(date -u '+%Y-%m-%d %H:%M UTC'); faults begin with: $moment"
say "Client: $(uname -srm) $(sw_vers -productVersion 2>/dev/null)"
say "Mounts: $(mount | grep -E 'smbfs|type (cifs|smb3)')"
version=$(control GET cluster '$_->{version}') || give_up "the URL does not lead to \`holdfast dev\`"
say "Server: Holdfast $version"
faults=${*:-$(control GET faults 'map $_->{name}, @{$_->{faults}}')}

mkfifo "$scratch/lines" "$scratch/answers"
head -c 4194304 /dev/urandom >"$scratch/data"
echo "old version" >"$scratch/old"
echo "new version" >"$scratch/new"
printf 'before\nafter\n' >"$scratch/held"
mkdir -p "$share/$top/listed" || give_up "$share is not writable"
for number in $(seq $listed_files); do touch "$share/$top/listed/file$number"; done

passed=0 failed=0 skipped=0
for fault in $faults; do test_fault; done
say "$passed passed, $failed failed, $skipped skipped"
{ echo "What the cluster saw:" && control GET events 'map JSON::PP->new->canonical->encode($_) . "\n", @{$_->{events}}'; } >>"$report"
rm -rf "${share:?}/$top" || echo "$share/$top remains. Delete it later." >&2
echo "The report is in $report."
[ $failed -eq 0 ] || exit 1
[ $passed -gt 0 ] || exit 3
