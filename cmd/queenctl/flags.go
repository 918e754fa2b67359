package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/queengate/queengate/internal/parse"
)

// checkCommandLine applies the rules that all commands share. line is the whole command line, and args are its arguments.
func (a *app) checkCommandLine(cmd *cobra.Command, line, args []string) error {
	if cmd.Name() == cobra.ShellCompRequestCmd {
		return nil
	}
	return errors.Join(a.warnRepeated(cmd, line), trimLists(cmd), rejectEmpty(cmd, args), cmd.ValidateRequiredFlags(), cmd.ValidateFlagGroups())
}

// pairFlags take NAME=VALUE, once for each name. Some commands have a flag of the same name that takes a plain value.
var pairFlags = []string{"header", "limit", "mode"}

// warnRepeated names the flags that lost a value to a later one. It prints no values, because they may be keys.
func (a *app) warnRepeated(cmd *cobra.Command, line []string) error {
	again := pflag.NewFlagSet(cmd.Name(), pflag.ContinueOnError)
	again.AddFlagSet(cmd.Flags())
	last := map[string]string{}
	return again.ParseAll(line, func(f *pflag.Flag, value string) error {
		subject := f.Name
		if name, _, isPair := strings.Cut(value, "="); isPair && slices.Contains(pairFlags, f.Name) {
			subject += " " + name
		} else if _, isList := f.Value.(pflag.SliceValue); isList {
			return nil
		}
		if previous, ok := last[subject]; ok && previous != value {
			a.notef("Warning: --%s is given more than once; only the last value is used.", subject)
		}
		last[subject] = value
		return nil
	})
}

// trimLists makes "a, b" mean the same as "a,b" in every comma-separated flag.
func trimLists(cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if list, ok := f.Value.(pflag.SliceValue); ok && f.Value.Type() == "stringSlice" {
			err = errors.Join(err, list.Replace(parse.TrimList(list.GetSlice())))
		}
	})
	return err
}

// clearable are the flags for which an empty value means "remove the setting".
var clearable = []string{"namespace", "task", "rate-limit", "region", "external-id"}

// rejectEmpty refuses empty arguments. They usually come from an unset shell variable, and as a filter of a deleting
// command they would select everything.
func rejectEmpty(cmd *cobra.Command, args []string) (err error) {
	if i := slices.Index(args, ""); i >= 0 {
		return fmt.Errorf("argument %d is empty", i+1)
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		list, isList := f.Value.(pflag.SliceValue)
		if f.Value.String() == "" && !slices.Contains(clearable, f.Name) || isList && (len(list.GetSlice()) == 0 || slices.Contains(list.GetSlice(), "")) {
			err = fmt.Errorf("--%s is empty: give it a value or leave it out", f.Name)
		}
	})
	return err
}
