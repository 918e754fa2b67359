#!/usr/bin/env bash
# Runs a command, and says what it is doing whenever it has been silent for 15 seconds: progress.sh ACTIVITY COMMAND...
set -uo pipefail
activity=$1
shift

"$@" 2>&1 | {
	line=""
	while true; do
		# After a timeout, whose status is above 128, read has consumed the start of an unfinished line.
		IFS= read -r -t "${PROGRESS_SECONDS:-15}" text
		status=$? line+=$text
		if [ $status -gt 128 ]; then
			echo "Still $activity ($SECONDS s)"
		elif [ $status = 0 ]; then
			printf '%s\n' "$line"
			line=""
		else
			printf '%s' "$line"
			break
		fi
	done
}
