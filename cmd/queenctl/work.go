package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/cmd/queenctl/internal/worker"
	"github.com/queengate/queengate/wire"
)

const workHelp = `Run a command, or post to a web application, for each job of a queue.

The payload is the command's standard input or the request's body. The variables QUEENCTL_JOB_ID, _QUEUE, _PARTITION,
_ATTEMPT, _FAILURES, _LAST_ATTEMPT and _HEADERS, or the headers X-Queen-Job-Id and so on, describe the job.

  The job                       Exit status   Response
  is completed                  0             204, or the status of --expect
  becomes a dead letter         65            422
  runs later, using no retry    75            429 or 503 with Retry-After
  fails, and is retried         any other     any other

Ctrl-C, SIGTERM or SIGQUIT lets the running jobs finish.`

// workFlags is the command line of queenctl work.
type workFlags struct {
	worker.Options
	post    string
	expect  int
	headers []string // as given: headers, and @FILE

	endpoint *url.URL
	header   http.Header
}

func (a *app) workCommand() *cobra.Command {
	w := &workFlags{Options: worker.Options{Concurrency: 1, StopTimeout: 20 * time.Second}}
	w.Lease = 30 * time.Second
	cmd := command(a.workClient, "work QUEUE [flags] {--post URL | -- COMMAND [ARG...]}", "Run a command, or call a web application, for each job",
		func(ctx context.Context, c *client.Client, args []string) error { return a.work(ctx, c, w, args) }, a.queueNames())
	cmd.Long, cmd.Args = workHelp, w.check
	cmd.Example = `  queenctl work queengate-sample --concurrency 4 -- ./resize.sh
  queenctl work queengate-sample --concurrency 16 --post http://127.0.0.1:3000/jobs`
	f := cmd.Flags()
	f.StringVar(&w.post, "post", "", "post each job to this `URL` instead of running a command")
	f.Var(parsed(&w.expect, parseSuccessStatus), "expect", "the only `status` that completes a posted job (default 204)")
	f.StringArrayVar(&w.headers, "header", nil, "add a `header` such as 'Name: value' to each POST, or those in @FILE; repeatable")
	f.Var(parsed(&w.Concurrency, parsePositive), "concurrency", "`number` of jobs that run at once (default 1)")
	f.StringVar(&w.Group, "group", "", "`name` of the consumer group (default: the default group)")
	f.Var(&parsedFlag{set: w.setStart}, "start", "`position` of a new --group: all, new, a time, or a duration ago; required")
	f.StringVarP(&w.Partition, "partition", "p", "", "take jobs only from the partition with this `name`")
	f.Var(parsed(&w.Lease, parseSeconds), "lease", "`duration` for which a killed worker holds its jobs (default 30s)")
	f.Var(parsed(&w.JobTimeout, parseDuration), "job-timeout", "fail a job after this `duration` (default: no limit)")
	f.Var(parsed(&w.StopTimeout, parseDuration), "stop-timeout",
		"`duration` that running jobs get after Ctrl-C or SIGTERM (default 20s; with --post, no limit)")
	return cmd
}

func (w *workFlags) setStart(text string) (err error) {
	w.SubscriptionMode, w.SubscriptionFrom = "", time.Time{}
	if text == client.FromAll || text == client.FromNew {
		w.SubscriptionMode = text
	} else if w.SubscriptionFrom, err = parsePast(text); err != nil {
		return fmt.Errorf("want all, new or a time: %w", err)
	}
	return nil
}

func (w *workFlags) namesGroup() bool { return w.Group != "" && w.Group != wire.QueueModeGroup }

func parseSuccessStatus(text string) (int, error) {
	status, err := strconv.Atoi(text)
	if err != nil || status/100 != 2 {
		return 0, errors.New("want a status from 200 to 299, such as 204")
	}
	return status, nil
}

// check validates the command line. --post and --header are parsed here because a flag's own error would print its value.
func (w *workFlags) check(cmd *cobra.Command, args []string) (err error) {
	switch dash := cmd.ArgsLenAtDash(); {
	case len(args) == 0 || dash == 0:
		return errors.New("QUEUE is missing")
	case len(args) > 1 && dash != 1:
		return fmt.Errorf("unexpected argument %q: put -- before the command", args[1])
	case (len(args) > 1) == (w.post != ""):
		return errors.New("give either --post URL, or -- and a command")
	case w.Lease == 0:
		return errors.New("--lease must be at least 1s")
	case w.namesGroup() && !cmd.Flags().Changed("start"):
		return errors.New("since 0.11.0, --group needs --start: all runs the existing jobs, and new skips them; " +
			"a group that exists keeps its position")
	case !w.namesGroup() && cmd.Flags().Changed("start") && w.SubscriptionMode != client.FromAll:
		return errors.New("--start needs --group: the default group always starts at the oldest job")
	case w.post == "" && len(w.headers) > 0:
		return errors.New("--header needs --post")
	case w.post == "" && w.expect != 0:
		return errors.New("--expect needs --post")
	case w.post == "":
		return nil
	}
	if !cmd.Flags().Changed("stop-timeout") {
		w.StopTimeout = math.MaxInt64 // the worker cannot stop an endpoint, so a released job would run beside itself
	}
	u, err := url.Parse(w.post)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.User != nil {
		return errors.New("--post must have the form http[s]://host[:port]/path; put credentials in --header")
	}
	w.endpoint, w.header = u, http.Header{}
	for _, line := range w.headers {
		if strings.HasPrefix(line, "@") {
			continue
		}
		if err := worker.AddHeader(w.header, line); err != nil {
			return fmt.Errorf("--header: %w", err)
		}
	}
	return nil
}

// readHeaderFile adds the headers of a file, which has one on each line.
func (a *app) readHeaderFile(path string, header http.Header) error {
	text, err := a.readDocument(path)
	if err != nil {
		return err
	}
	before := len(header)
	for i, line := range strings.Split(string(text), "\n") {
		if strings.TrimSpace(line) == "" {
			continue
		}
		if err := worker.AddHeader(header, line); err != nil {
			return fmt.Errorf("%s, line %d: %w", path, i+1, err)
		}
	}
	if len(header) == before {
		return fmt.Errorf("%s contains no header", path)
	}
	return nil
}

func (a *app) work(ctx context.Context, c *client.Client, w *workFlags, args []string) error {
	w.Queue, w.Log = args[0], a.workLog(slog.LevelInfo)
	for _, line := range w.headers {
		if path, ok := strings.CutPrefix(line, "@"); ok {
			if err := a.readHeaderFile(path, w.header); err != nil {
				return fmt.Errorf("--header: %w", err)
			}
		}
	}
	ctx, stop := interruptible(ctx, syscall.SIGQUIT) // the stop signal of the official PHP-FPM images
	defer stop()
	if w.endpoint != nil {
		o := worker.EndpointOptions{URL: w.endpoint, Header: w.header, Expect: w.expect, Dial: newTransport().DialContext, Log: w.Log}
		return worker.Run(ctx, c, worker.NewEndpoint(o), w.Options)
	}
	return worker.Run(ctx, c, worker.NewCommand(args[1:], a.stdout, a.stderr), w.Options)
}

// workClient is data for a long-running command. It retries like the SDK instead of giving up early, and logs what it outlasts.
func (a *app) workClient() (*client.Client, error) {
	o, err := a.dataOptions()
	if err != nil {
		return nil, err
	}
	o.Retry, o.WaitOut, o.Logger = client.Retry{}, nil, a.workLog(slog.LevelWarn)
	// The SDK cannot replace our transport, so the transport must drop a silent connection before a lease ends.
	o.HTTPClient.Transport.(*http.Transport).HTTP2 = &http.HTTP2Config{SendPingTimeout: 5 * time.Second, PingTimeout: 5 * time.Second}
	return client.New(o)
}

func (a *app) workLog(level slog.Level) *slog.Logger {
	o := &slog.HandlerOptions{Level: level}
	if a.json {
		return slog.New(slog.NewJSONHandler(a.stderr, o))
	}
	return slog.New(slog.NewTextHandler(a.stderr, o))
}
