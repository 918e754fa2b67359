package parse

import "strings"

// List splits text at commas and applies [TrimList].
func List(text string) []string { return TrimList(strings.Split(text, ",")) }

// TrimList returns the items without their surrounding spaces, and omits empty ones.
func TrimList(items []string) (trimmed []string) {
	for _, item := range items {
		if item = strings.TrimSpace(item); item != "" {
			trimmed = append(trimmed, item)
		}
	}
	return trimmed
}
