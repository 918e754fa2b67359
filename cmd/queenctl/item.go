package main

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client"
)

// itemFlags declares the flags that describe a message.
func itemFlags(cmd *cobra.Command, item *client.Item) {
	headers := client.Headers{}
	item.Headers = &headers
	f := cmd.Flags()
	f.StringVarP(&item.Partition, "partition", "p", "", "`name` of the partition")
	f.StringVar(&item.TransactionID, "id", "", "transaction `id` of a single message")
	f.VarP(&parsedFlag{set: func(text string) error {
		name, value, ok := strings.Cut(text, "=")
		if !ok || !utf8.ValidString(text) {
			return errors.New("want NAME=VALUE in UTF-8")
		}
		if _, repeated := headers[name]; repeated {
			return fmt.Errorf("header %q is given twice", name)
		}
		headers[name] = value
		return nil
	}}, "header", "H", "message header as `name=value`; repeat for more")
}

func formatHeaders(headers client.Headers) string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		pairs = append(pairs, fmt.Sprintf("%s=%q", name, headers[name]))
	}
	return strings.Join(pairs, " ")
}
