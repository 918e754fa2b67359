package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/queengate/queengate/internal/testkit/launch"
)

const pipelineSoakIntervals = 30

// pipelineSoak runs the Go pipeline through a separate gateway and broker, and kills the broker after a third of the time.
func (w *world) pipelineSoak() group {
	r := &pipelineSoakRun{pipeline: pipeline{w: w, inFlight: 20_000, warmUp: pipelinePartitions * pipelineBatch}}
	r.command = []string{w.goPipelineApp()}
	return group{
		name: "pipeline-soak", alone: true, optional: true, prepare: w.buildPipelineApp, ownColumns: pipelineColumns(),
		cases: []kase{{"pipeline-soak", "the pipeline with the Go SDK, and one crash of the broker", r.measure}},
		about: r.report.String,
	}
}

type pipelineSoakRun struct {
	pipeline
	brokerAddress   string
	broker, gateway *lone
	report          strings.Builder
}

func (r *pipelineSoakRun) measure(ctx context.Context, d time.Duration) (s sample, err error) {
	if r.app != nil {
		return s, errors.New("-reps must be 1")
	}
	if r.brokerAddress, err = freeAddress(); err != nil {
		return s, err
	}
	if err := r.startBroker(ctx); err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, r.broker.stop()) }()
	r.gateway, err = r.w.startGateway("http://"+r.brokerAddress, "QUEENGATE_DATA="+r.w.data+"-gateway")
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, r.stop(), r.gateway.stop()) }()
	r.w.separate, r.w.gatewayTLS.addr = r.gateway, r.gateway.addr
	if err := errors.Join(r.gateway.green(ctx), r.start(ctx)); err != nil {
		return s, err
	}
	return r.sustain(ctx, d)
}

func (r *pipelineSoakRun) startBroker(ctx context.Context) error {
	settings, err := launch.CellSettings(r.w.data, "local")
	if err != nil {
		return err
	}
	settings = append(settings, "QUEENGATE_DATA="+r.w.data+"-broker")
	r.broker, err = startLoneAt(r.brokerAddress, r.w.bin, r.w.up.Credentials.PostgresDSN, settings...)
	if err != nil {
		return err
	}
	r.w.beside = []*lone{r.broker}
	return r.broker.green(ctx)
}

func (r *pipelineSoakRun) crashBroker(ctx context.Context) error {
	if err := r.broker.cmd.Process.Kill(); err != nil {
		return err
	}
	_ = r.broker.cmd.Wait() // it reports the kill
	r.printf("| The broker is killed and started again | | | | | |\n")
	return r.startBroker(ctx)
}

// sustain returns the sample of the last interval.
func (r *pipelineSoakRun) sustain(ctx context.Context, d time.Duration) (s sample, err error) {
	interval := d / pipelineSoakIntervals
	r.printf("| Until | Events/s | Gateway RSS, MB | Broker RSS, MB | Application RSS, MB | Database, MB |\n|---|---|---|---|---|---|\n")
	for i := range pipelineSoakIntervals {
		if i == pipelineSoakIntervals/3 {
			if err := r.crashBroker(ctx); err != nil {
				return s, err
			}
		}
		if s, err = r.run(ctx, interval, r.w.soakRate); err != nil {
			return s, err
		}
		if err := r.printRow(ctx, interval*time.Duration(i+1), s.rate); err != nil {
			return s, err
		}
	}
	if err := r.finish(ctx, r.granted); err != nil {
		return s, err
	}
	r.printf("\nAll %d events have passed each stage once and in order.", r.granted)
	return s, nil
}

func (r *pipelineSoakRun) printRow(ctx context.Context, at time.Duration, rate float64) error {
	gateway, gatewayErr := residentBytes(r.gateway.cmd.Process.Pid)
	broker, brokerErr := residentBytes(r.broker.cmd.Process.Pid)
	app, appErr := residentBytes(r.app.pid)
	var database float64
	databaseErr := r.w.db.QueryRow(ctx, "SELECT pg_database_size(current_database())::float8").Scan(&database)
	r.printf("| %v | %.0f | %.0f | %.0f | %.0f | %.0f |\n", at, rate, gateway/1e6, broker/1e6, app/1e6, database/1e6)
	return errors.Join(gatewayErr, brokerErr, appErr, databaseErr)
}

// printf adds to the report, and shows the progress.
func (r *pipelineSoakRun) printf(format string, args ...any) {
	fmt.Fprintf(&r.report, format, args...)
	fmt.Fprintf(os.Stderr, format, args...)
}
