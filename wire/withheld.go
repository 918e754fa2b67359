package wire

// ErrorWithheld replaces a job's error text for a caller that may not read payloads, because the text may quote the payload.
const ErrorWithheld = "(error text withheld: needs permission to read payloads)"
