// Package conformance tests every SDK with the same scenarios, against the real server. See README.md.
package conformance
