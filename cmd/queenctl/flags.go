package main

import (
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/queengate/queengate/internal/settings/parse"
)

// checkCommandLine applies the rules that all commands share.
func checkCommandLine(cmd *cobra.Command, args []string) error {
	if cmd.Name() == cobra.ShellCompRequestCmd {
		return nil
	}
	return errors.Join(trimLists(cmd), rejectEmpty(cmd, args), cmd.ValidateRequiredFlags(), cmd.ValidateFlagGroups())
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
