package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
)

// command builds a command that first obtains what it works on, such as an API client, from open. The usage line declares
// the arguments: NAME is required, [NAME] is optional, and a last NAME... repeats. The listers complete them, in order.
func command[T any](open func() (T, error), usage, summary string, run func(context.Context, T, []string) error, listers ...lister) *cobra.Command {
	declared := strings.Fields(usage)[1:]
	return &cobra.Command{
		Use:   usage,
		Short: summary,
		Args: func(_ *cobra.Command, args []string) error {
			switch {
			case len(args) < len(declared) && !strings.HasPrefix(declared[len(args)], "["):
				return fmt.Errorf("%s is missing", declared[len(args)])
			case len(args) > len(declared) && !strings.Contains(usage, "..."):
				return fmt.Errorf("unexpected argument %q", args[len(declared)])
			}
			return nil
		},
		ValidArgsFunction: func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
			if len(args) >= len(listers) {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return completion(listers[len(args)])(cmd, args, prefix)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			subject, err := open()
			if err != nil {
				return err
			}
			return run(cmd.Context(), subject, args)
		},
	}
}

// group builds a command that only holds others. It is runnable so that a misspelt subcommand fails: by default cobra
// prints the help and succeeds.
func group(name, summary string, commands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use:   name,
		Short: summary,
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	if singular, ok := strings.CutSuffix(name, "s"); ok {
		cmd.Aliases = []string{singular}
	}
	cmd.AddCommand(commands...)
	return cmd
}

// optional returns argument i, or "" if it was left out.
func optional(args []string, i int) string {
	if i < len(args) {
		return args[i]
	}
	return ""
}

// A lister returns the candidates for shell completion.
type lister func(context.Context) ([]string, error)

// namesOf makes a lister from a list call of an API client.
func namesOf[C, T any](open func() (C, error), list func(C, context.Context) ([]T, error), name func(T) string) lister {
	return func(ctx context.Context) ([]string, error) {
		c, err := open()
		if err != nil {
			return nil, err
		}
		items, err := list(c, ctx)
		names := make([]string, len(items))
		for i, item := range items {
			names[i] = name(item)
		}
		return names, err
	}
}

func oneOf(names ...string) lister {
	return func(context.Context) ([]string, error) { return names, nil }
}

func completion(list lister) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
		ctx, cancel := context.WithTimeout(cmd.Context(), 5*time.Second)
		defer cancel()
		names, err := list(ctx)
		if err != nil {
			return nil, cobra.ShellCompDirectiveError
		}
		return names, cobra.ShellCompDirectiveNoFileComp
	}
}

// must panics on a mistake in the declaration of a command.
func must(err error) {
	if err != nil {
		panic(err)
	}
}

// parsedFlag is a flag whose text goes through a parser.
type parsedFlag struct {
	text string
	set  func(string) error
}

func (f *parsedFlag) String() string { return f.text }
func (f *parsedFlag) Type() string   { return "value" }

func (f *parsedFlag) Set(text string) error {
	f.text = text
	return f.set(text)
}

// parsed returns a flag value that stores the result of parse in p.
func parsed[T any](p *T, parse func(string) (T, error)) *parsedFlag {
	return &parsedFlag{set: func(text string) (err error) {
		*p, err = parse(text)
		return err
	}}
}

// ifGiven is parsed for a field that stays nil unless the flag is given.
func ifGiven[T any](p **T, parse func(string) (T, error)) *parsedFlag {
	return parsed(p, func(text string) (*T, error) {
		v, err := parse(text)
		return &v, err
	})
}

func verbatim(text string) (string, error) { return text, nil }
