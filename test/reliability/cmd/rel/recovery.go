package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/queengate/queengate/deploy/rel/internal/recovery"
)

const recoveryUsage = "[-faults A,B] [-parallel N]    what each fault costs SDK workers, and how soon service is normal again"

var recoveryCommand = command{name: "recovery", usage: recoveryUsage, run: runRecovery}

func runRecovery(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	var names []string
	for _, f := range recovery.Faults {
		names = append(names, f.Name)
	}
	flags := flag.NewFlagSet("rel recovery", flag.ContinueOnError)
	flags.SetOutput(stderr)
	selected := flags.String("faults", strings.Join(names, ","), "the faults to run")
	parallel := flags.Int("parallel", 2, "how many faults run side by side, each on a system of its own")
	product := flags.String("product", ".", "the source of the server and the SDKs, or a folder below it")
	binary := flags.String("binary", "", "a built server instead of its source")
	out := flags.String("out", defaultOut(), "where runs are kept")
	if err := flags.Parse(args); err != nil {
		return exitUsage
	}
	var faults []recovery.Fault
	for name := range strings.SplitSeq(*selected, ",") {
		i := slices.Index(names, name)
		if i < 0 {
			fmt.Fprintf(stderr, "rel recovery: unknown fault %q: choose from %s\n", name, strings.Join(names, ", "))
			return exitUsage
		}
		faults = append(faults, recovery.Faults[i])
	}
	var drivers recovery.Drivers
	b, err := prepare(ctx, *product, *binary, *out)
	if err == nil {
		drivers, err = recovery.BuildDrivers(ctx, b.root, b.out)
	}
	if err != nil {
		fmt.Fprintln(stderr, "rel recovery:", err)
		return exitUsage
	}
	rows, passed := b.printingTo(stderr).recovery(ctx, faults, drivers, max(*parallel, 1))
	fmt.Fprint(stdout, recovery.TableHeader, "\n", strings.Join(rows, ""))
	if slices.Contains(passed, false) {
		return exitFail
	}
	return exitPass
}

// recovery runs faults side by side. The row of a fault that could not be measured is empty.
func (b *bench) recovery(ctx context.Context, faults []recovery.Fault, drivers recovery.Drivers, parallel int) (rows []string, passed []bool) {
	rows, passed = make([]string, len(faults)), make([]bool, len(faults))
	slots := make(chan struct{}, parallel)
	var all sync.WaitGroup
	for i, f := range faults {
		if slots <- struct{}{}; ctx.Err() != nil {
			break
		}
		all.Go(func() {
			defer func() { <-slots }()
			began := time.Now()
			dir := filepath.Join(b.out, fmt.Sprintf("%s_recovery_%d_%s", began.UTC().Format("20060102T150405"), i+1, f.Name))
			result, err := recovery.Run(ctx, f, b.binary, dir, drivers)
			if err == nil {
				rows[i], err = f.Row(result)+"\n", f.Check(result)
			}
			if err == nil {
				err = discard(dir)
			}
			took := time.Since(began).Round(time.Second)
			if passed[i] = err == nil; passed[i] {
				b.say("%s  PASS after %s", f.Name, took)
			} else {
				b.say("%s  FAIL after %s: %v\n  the logs are in %s", f.Name, took, err, dir)
			}
		})
	}
	all.Wait()
	return rows, passed
}
